"""`SplitStream`, the result of `DataStream.split`, and selection of its outputs."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Any

from flowyarn.datastream import operator_specs as specs
from flowyarn.datastream.stream import DataStream
from flowyarn.datastream.transformations import SideOutputTransformation
from flowyarn.datastream.utils import ArgumentValueError


class SplitStream(DataStream):
    """A stream whose records are tagged with output names, for use with `select`."""

    def select(self, *names: str) -> DataStream:
        """Return a stream of the records tagged with any of the given output names.

        A record that matches several names is emitted only once.
        """
        if not names:
            raise ArgumentValueError("select requires at least one output name")
        split = self._settable("select")
        assert isinstance(split.spec, specs.SplitSpec)
        if len(names) > 1:
            origin = DataStream(self._env, split.inputs[0])
            return origin.filter(_HasName(split.spec.selector, names)).name("Select")
        return DataStream(
            self._env,
            SideOutputTransformation(
                name="Side Output",
                inputs=(split,),
                output_type=split.output_type,
                tag=names[0],
            ),
        )


class _HasName:
    """Predicate that tests whether a split selector tags a record with any of `names`."""

    def __init__(self, selector: Callable[[Any], Any], names: Iterable[str]) -> None:
        self._selector = selector
        self._names = frozenset(names)

    def __call__(self, value: Any) -> bool:
        output_names = self._selector(value)
        if isinstance(output_names, str):
            return output_names in self._names
        return output_names is not None and not self._names.isdisjoint(output_names)
