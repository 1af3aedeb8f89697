"""Where an environment's streams begin."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING, Any, cast, overload

from flowyarn.datastream import operator_specs as specs
from flowyarn.datastream.functions import ParallelSourceFunction, SourceFunction
from flowyarn.datastream.output_types import OutputType, declared_type
from flowyarn.datastream.transformations import OperatorTransformation
from flowyarn.datastream.utils import (
    ArgumentTypeError,
    ArgumentValueError,
    ResultTypeQueryable,
)
from flowyarn.errors import TypeMismatchError

if TYPE_CHECKING:
    from flowyarn.common.typeinfo import TypeInformation
    from flowyarn.common.watermark_strategy import WatermarkStrategy
    from flowyarn.datastream.stream import DataStreamSource, T
    from flowyarn.datastream.stream_execution_environment import StreamExecutionEnvironment
    from flowyarn.io.base import Source


class EnvironmentSources:
    """The sources of a StreamExecutionEnvironment."""

    @overload
    def from_collection(self, collection: Iterable[T]) -> DataStreamSource[T]: ...

    @overload
    def from_collection(
        self, collection: Iterable[Any], type_info: TypeInformation | None
    ) -> DataStreamSource: ...

    def from_collection(
        self, collection: Iterable[Any], type_info: TypeInformation | None = None
    ) -> DataStreamSource:
        """The elements of a collection, in order, read by one instance.

        Args:
            collection: the elements; they travel with the job.
            type_info: their type; each is checked and converted here and now.

        Raises:
            TypeMismatchError: an element is not of that type; it names its position.
        """
        from flowyarn.io.collection import CollectionSource

        elements = list(collection)
        declared = declared_type(type_info)
        if declared is not None:
            elements = _converted(elements, declared)
        source = CollectionSource(elements, declared)
        # The elements are converted to their type already, so the source need not do it.
        output = OutputType(declared, False)
        return self._source("Collection Source", specs.SourceSpec(source=source), output, True)

    def from_elements(
        self, *elements: Any, type_info: TypeInformation | None = None
    ) -> DataStreamSource:
        """The given elements, in order, read by one instance."""
        if not elements:
            raise ArgumentValueError("from_elements needs at least one element")
        return self.from_collection(elements, type_info)

    def from_sequence(self, start: int, end: int) -> DataStreamSource:
        """The numbers from `start` to `end`, both included; several instances share them."""
        from flowyarn.io.number_seq import NumberSequenceSource

        source = NumberSequenceSource(start, end)
        output = OutputType(source.get_produced_type(), False)
        return self._source("Sequence Source", specs.SourceSpec(source=source), output)

    def generate_sequence(self, start: int, end: int) -> DataStreamSource:
        """The numbers from `start` to `end`, both included (the old name of `from_sequence`)."""
        return self.from_sequence(start, end)

    def from_source(
        self,
        source: Source,
        watermark_strategy: WatermarkStrategy | None,
        source_name: str,
        type_info: TypeInformation | None = None,
    ) -> DataStreamSource:
        """The records of a Source.

        Args:
            source: where they come from.
            watermark_strategy: how they get event time, split by split.
            source_name: for plans, metrics and logs.
            type_info: their type, where the source does not know it.
        """
        from flowyarn.io.base import Source

        if not isinstance(source, Source):
            raise ArgumentTypeError(
                f"from_source takes a Source, not {source!r}",
                hint="a SourceFunction goes to add_source()",
            )
        spec = specs.SourceSpec(source=source, watermark_strategy=watermark_strategy)
        declared = declared_type(type_info)
        if declared is not None:
            return self._source(source_name, spec, OutputType(declared, True))
        return self._source(source_name, spec, OutputType(source.get_produced_type(), False))

    def add_source(
        self,
        source_func: SourceFunction,
        source_name: str = "Custom Source",
        type_info: TypeInformation | None = None,
    ) -> DataStreamSource:
        """The records that a SourceFunction pushes; parallel only for a ParallelSourceFunction."""
        if not isinstance(source_func, SourceFunction):
            raise ArgumentTypeError(
                f"add_source takes a SourceFunction, not {source_func!r}",
                hint="a Source goes to from_source()",
            )
        source = source_func.replaced_by()
        if source is not None:
            return self.from_source(source, None, source_name, type_info)
        spec = specs.LegacySourceSpec(function=source_func)
        declared = declared_type(type_info)
        output = OutputType(declared, declared is not None)
        if declared is None and isinstance(source_func, ResultTypeQueryable):
            output = OutputType(source_func.get_produced_type(), False)
        alone = not isinstance(source_func, ParallelSourceFunction)
        return self._source(source_name, spec, output, alone)

    def read_text_file(self, file_path: str, charset_name: str = "UTF-8") -> DataStreamSource:
        """The lines of a text file, in order, or of all files of a directory.

        An instance reads one file at a time; only in BATCH mode several share a large one.

        Raises:
            InputError: there is no such file.
        """
        from flowyarn.io.file_source import FileSource, StreamFormat

        line_format = StreamFormat.text_line_format(charset_name)
        source = FileSource.for_record_stream_format(line_format, file_path).build()
        return self.from_source(source, None, "Custom File Source")

    def socket_text_stream(
        self, hostname: str, port: int, delimiter: str = "\n", max_retry: int = 0
    ) -> DataStreamSource:
        """The lines that a server sends, read by one instance.

        Args:
            hostname: of the server.
            port: of the server.
            delimiter: what stands between two records.
            max_retry: for how many seconds to try again when the connection breaks; -1: for ever.
        """
        from flowyarn.datastream.socket_source import SocketTextStreamFunction

        function = SocketTextStreamFunction(hostname, port, delimiter, max_retry)
        return self.add_source(function, "Socket Stream")

    def create_input(
        self, input_format: Any, type_info: TypeInformation | None = None
    ) -> DataStreamSource:
        """The records of an input format: here any bounded Source of the connectors."""
        return self.from_source(input_format, None, "Custom File source", type_info)

    def _source(
        self, name: str, spec: specs.OperatorSpec, output: OutputType, alone: bool = False
    ) -> DataStreamSource:
        from flowyarn.datastream.stream import DataStreamSource

        step = OperatorTransformation(
            name=name,
            spec=spec,
            output_type=output.type_info,
            declared=output.declared,
            parallelism=1 if alone else None,
            fixed_parallelism=alone,
        )
        return DataStreamSource(cast("StreamExecutionEnvironment", self), step)


def _converted(elements: list[Any], type_info: TypeInformation) -> list[Any]:
    """The elements converted to a type; the first that does not fit is named with its index."""
    from flowyarn.records.conversion import converter

    convert = converter(type_info)
    if convert is None:
        return elements
    try:
        return convert(elements)
    except TypeMismatchError:
        from flowyarn.records.coercion import coerced

        converted = []
        for index, element in enumerate(elements):
            try:
                converted += convert([coerced(element, type_info)])
            except TypeMismatchError as error:
                raise TypeMismatchError(
                    f"element {index} of the collection is not of the declared type: "
                    f"{error.message}",
                    detail=f"element: {element!r}\ntype: {type_info}",
                ) from error
        return converted
