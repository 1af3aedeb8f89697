"""The methods of `StreamExecutionEnvironment` that create source streams."""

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
    """A mixin that adds the source methods to `StreamExecutionEnvironment`."""

    @overload
    def from_collection(self, collection: Iterable[T]) -> DataStreamSource[T]: ...

    @overload
    def from_collection(
        self, collection: Iterable[Any], type_info: TypeInformation | None
    ) -> DataStreamSource: ...

    def from_collection(
        self, collection: Iterable[Any], type_info: TypeInformation | None = None
    ) -> DataStreamSource:
        """Create a stream from the elements of a collection.

        Args:
            collection: The elements, which are shipped with the job.
            type_info: The element type. If set, this call checks and converts every element.

        Returns:
            A bounded stream with parallelism 1 that emits the elements in order.

        Raises:
            TypeMismatchError: If an element does not match `type_info`. The message includes the
                element's index.

        Example:
            >>> list(env.from_collection([1, 2, 3]).execute_and_collect())
            [1, 2, 3]
        """
        from flowyarn.io.collection import CollectionSource

        elements = list(collection)
        declared = declared_type(type_info)
        if declared is not None:
            elements = _converted(elements, declared)
        source = CollectionSource(elements, declared)
        # The elements are already converted, so the source does not need to convert them.
        output = OutputType(declared, False)
        return self._source("Collection Source", specs.SourceSpec(source=source), output, True)

    def from_elements(
        self, *elements: Any, type_info: TypeInformation | None = None
    ) -> DataStreamSource:
        """Create a stream from the positional arguments.

        Args:
            *elements: The elements, which are shipped with the job.
            type_info: The element type. If set, this call checks and converts every element.

        Returns:
            A bounded stream with parallelism 1 that emits the elements in order.

        Raises:
            ArgumentValueError: If no elements are passed.
            TypeMismatchError: If an element does not match `type_info`.

        Example:
            >>> list(env.from_elements("a", "b").execute_and_collect())
            ['a', 'b']
        """
        if not elements:
            raise ArgumentValueError("from_elements needs at least one element")
        return self.from_collection(elements, type_info)

    def from_sequence(self, start: int, end: int) -> DataStreamSource:
        """Create a stream of consecutive integers.

        Args:
            start: The first number.
            end: The last number, inclusive.

        Returns:
            A bounded stream. The range is divided among the source's subtasks.

        Example:
            >>> list(env.from_sequence(1, 3).execute_and_collect())
            [1, 2, 3]
        """
        from flowyarn.io.number_seq import NumberSequenceSource

        source = NumberSequenceSource(start, end)
        output = OutputType(source.get_produced_type(), False)
        return self._source("Sequence Source", specs.SourceSpec(source=source), output)

    def generate_sequence(self, start: int, end: int) -> DataStreamSource:
        """Create a stream of consecutive integers. This is the legacy name of `from_sequence`.

        Args:
            start: The first number.
            end: The last number, inclusive.

        Returns:
            A bounded stream of the numbers.
        """
        return self.from_sequence(start, end)

    def from_source(
        self,
        source: Source,
        watermark_strategy: WatermarkStrategy | None,
        source_name: str,
        type_info: TypeInformation | None = None,
    ) -> DataStreamSource:
        """Create a stream from a `Source`.

        Args:
            source: The source to read.
            watermark_strategy: The strategy that assigns timestamps and generates watermarks per
                split, or None.
            source_name: The operator name shown in plans, metrics and logs.
            type_info: The record type. Defaults to the type that the source reports.

        Returns:
            A stream of the source's records.

        Raises:
            ArgumentTypeError: If `source` is not a `Source`.
        """
        from flowyarn.io.base import Source

        if not isinstance(source, Source):
            raise ArgumentTypeError(
                f"from_source expects a Source, got {source!r}",
                hint="use add_source() for a SourceFunction",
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
        """Create a stream from a `SourceFunction`.

        Args:
            source_func: The function that emits the records. It runs with parallelism 1 unless it
                is a `ParallelSourceFunction` or a `FlinkKafkaConsumer`.
            source_name: The operator name shown in plans, metrics and logs.
            type_info: The record type. Defaults to the type that the function reports, if any.

        Returns:
            A stream of the emitted records.

        Raises:
            ArgumentTypeError: If `source_func` is not a `SourceFunction`.
        """
        if not isinstance(source_func, SourceFunction):
            raise ArgumentTypeError(
                f"add_source expects a SourceFunction, got {source_func!r}",
                hint="use from_source() for a Source",
            )
        source = source_func.replaced_by()
        if source is not None:
            return self.from_source(source, None, source_name, type_info)
        spec = specs.LegacySourceSpec(function=source_func)
        declared = declared_type(type_info)
        output = OutputType(declared, declared is not None)
        if declared is None and isinstance(source_func, ResultTypeQueryable):
            output = OutputType(source_func.get_produced_type(), False)
        non_parallel = not isinstance(source_func, ParallelSourceFunction)
        return self._source(source_name, spec, output, non_parallel)

    def read_text_file(self, file_path: str, charset_name: str = "UTF-8") -> DataStreamSource:
        """Read a text file, or all files in a directory, line by line.

        Each subtask reads one file at a time and emits its lines in order. A large file is divided
        among several subtasks only in BATCH mode. If the path does not exist, the job fails with an
        `InputError`.

        Args:
            file_path: The path or URL of the file or directory.
            charset_name: The character encoding of the files.

        Returns:
            A bounded stream with one string per line.
        """
        from flowyarn.io.file_source import FileSource, StreamFormat

        line_format = StreamFormat.text_line_format(charset_name)
        source = FileSource.for_record_stream_format(line_format, file_path).build()
        return self.from_source(source, None, "Custom File Source")

    def socket_text_stream(
        self, hostname: str, port: int, delimiter: str = "\n", max_retry: int = 0
    ) -> DataStreamSource:
        """Read delimited UTF-8 text from a TCP server.

        Args:
            hostname: The host name of the server.
            port: The port of the server.
            delimiter: The string that separates records.
            max_retry: The maximum number of consecutive retries, 0.5 seconds apart, when the
                connection fails or closes. 0 disables retries, and -1 retries indefinitely.

        Returns:
            A stream of strings with parallelism 1.
        """
        from flowyarn.datastream.socket_source import SocketTextStreamFunction

        function = SocketTextStreamFunction(hostname, port, delimiter, max_retry)
        return self.add_source(function, "Socket Stream")

    def create_input(
        self, input_format: Any, type_info: TypeInformation | None = None
    ) -> DataStreamSource:
        """Create a stream from an input format.

        Args:
            input_format: Any bounded `Source` of a connector. flowyarn uses sources instead of
                Flink's `InputFormat`.
            type_info: The record type. Defaults to the type that the source reports.

        Returns:
            A stream of the source's records.

        Raises:
            ArgumentTypeError: If `input_format` is not a `Source`.
        """
        return self.from_source(input_format, None, "Custom File source", type_info)

    def _source(
        self, name: str, spec: specs.OperatorSpec, output: OutputType, non_parallel: bool = False
    ) -> DataStreamSource:
        from flowyarn.datastream.stream import DataStreamSource

        transformation = OperatorTransformation(
            name=name,
            spec=spec,
            output_type=output.type_info,
            declared=output.declared,
            parallelism=1 if non_parallel else None,
            fixed_parallelism=non_parallel,
        )
        return DataStreamSource(cast("StreamExecutionEnvironment", self), transformation)


def _converted(elements: list[Any], type_info: TypeInformation) -> list[Any]:
    """Convert the elements to `type_info`, reporting the index of the first mismatch."""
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
