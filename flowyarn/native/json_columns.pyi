from collections.abc import Callable, Sequence
from typing import TypeVar

from flowyarn.formats.json.columnar import Envelope, Node
from flowyarn.formats.json.decoder import Converters

_Batch = TypeVar("_Batch")

class Parser:
    def __init__(
        self, plan: Node, options: Converters, envelope: Envelope | None, offset_max: int
    ) -> None: ...
    def parse(
        self, messages: Sequence[bytes], import_batch: Callable[[int], _Batch]
    ) -> tuple[_Batch, list[int]]: ...
