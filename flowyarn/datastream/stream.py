"""DataStream: the records that a step makes, and everything that can be done with them.

Users import it from `flowyarn.datastream` or `flowyarn.datastream.data_stream`. A method records a
transformation and returns a new stream; nothing runs before `execute`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING, Any, Generic, TypeVar, overload

from flowyarn.datastream import operator_specs as specs
from flowyarn.datastream.arguments import check_function, key_spec
from flowyarn.datastream.functions import (
    FilterFunction,
    FlatMapFunction,
    KeyedProcessFunction,
    KeySelector,
    MapFunction,
    Partitioner,
    ProcessFunction,
    SinkFunction,
)
from flowyarn.datastream.java_api_hints import check_functions
from flowyarn.datastream.output_tag import OutputTag
from flowyarn.datastream.output_types import UNKNOWN, OutputType, declared_type, output_type_of
from flowyarn.datastream.stream_settings import StreamSettings
from flowyarn.datastream.transformations import (
    ChainingStrategy,
    KeySpec,
    OperatorTransformation,
    PartitionerKind,
    PartitionerSpec,
    PartitionTransformation,
    SideOutputTransformation,
    Transformation,
    UnionTransformation,
)
from flowyarn.datastream.utils import ArgumentTypeError, ArgumentValueError
from flowyarn.errors import ProgramError

if TYPE_CHECKING:
    import typing_extensions

    from flowyarn.common.typeinfo import TypeInformation
    from flowyarn.common.watermark_strategy import WatermarkStrategy
    from flowyarn.config.execution_config import ExecutionConfig
    from flowyarn.datastream.closeable_iterator import CloseableIterator
    from flowyarn.datastream.connected_streams import (
        BroadcastConnectedStream,
        BroadcastStream,
        ConnectedStreams,
    )
    from flowyarn.datastream.joined_streams import CoGroupedStreams, JoinedStreams
    from flowyarn.datastream.keyed_stream import KeyedStream
    from flowyarn.datastream.split_stream import SplitStream
    from flowyarn.datastream.state import MapStateDescriptor
    from flowyarn.datastream.stream_execution_environment import StreamExecutionEnvironment
    from flowyarn.datastream.window import WindowAssigner
    from flowyarn.datastream.windowed_stream import AllWindowedStream
    from flowyarn.io.base import Sink


if TYPE_CHECKING:  # the plain type `DataStream` means a stream of any records
    T = typing_extensions.TypeVar("T", default=Any)
else:
    T = TypeVar("T")
R = TypeVar("R")


class DataStream(StreamSettings, Generic[T]):
    """A stream of records. Made by an environment's sources and by other streams' methods.

    Type checkers know the records' type (`T`) as long as only functions made them: where a type of
    flowyarn's is declared, records may be converted to it.
    """

    #: The key that records are partitioned by, and its declared type; only a KeyedStream has them.
    _key: KeySpec | None = None
    _key_type: TypeInformation | None = None

    def __init__(
        self,
        env: StreamExecutionEnvironment | DataStream,
        transformation: Transformation | None = None,
    ) -> None:
        # Programs may wrap the result of `java_names` in a DataStream again.
        if isinstance(env, DataStream):
            transformation = env._transformation
            env = env._env
        assert transformation is not None
        self._env = env
        self._transformation = transformation

    # ------------------------------------------------------------------- what it is

    def get_name(self) -> str:
        """The name of the step."""
        return self._transformation.name

    def get_type(self) -> TypeInformation:
        """The type of the records; pickled objects where nothing is known."""
        from flowyarn.common.typeinfo import Types

        return self._transformation.output_type or Types.PICKLED_BYTE_ARRAY()

    def get_execution_environment(self) -> StreamExecutionEnvironment:
        """The environment that the stream belongs to."""
        return self._env

    def get_execution_config(self) -> ExecutionConfig:
        """The environment's ExecutionConfig."""
        return self._env.get_config()

    # ------------------------------------------------------------------- how it runs

    def force_non_parallel(self) -> DataStream:
        """Run the step with parallelism 1 and refuse any other."""
        step = self._settable("force non-parallel")
        step.parallelism = step.max_parallelism = 1
        step.fixed_parallelism = True
        return self

    def set_buffer_timeout(self, timeout_millis: int) -> DataStream:
        """Send records on at the latest after so many ms; -1: only full batches; 0: at once."""
        if timeout_millis < -1:
            raise ArgumentValueError(f"timeout of buffer must be at least -1, not {timeout_millis}")
        self._settable("buffer timeout").buffer_timeout_ms = timeout_millis
        return self

    def start_new_chain(self) -> DataStream:
        """Begin a new task with this step; later ones may still be chained to it."""
        self._settable("chaining").chaining = ChainingStrategy.HEAD
        return self

    # ------------------------------------------------------------------- record by record

    @overload
    def map(self, func: MapFunction, output_type: Any = None) -> DataStream: ...

    @overload
    def map(self, func: Callable[[T], R]) -> DataStream[R]: ...

    @overload
    def map(self, func: Callable[[T], Any], output_type: Any) -> DataStream: ...

    def map(self, func: Callable[[T], Any] | MapFunction, output_type: Any = None) -> DataStream:
        """Make one record of each."""
        check_function(func, MapFunction)
        output = output_type_of(func, "map", output_type)
        return self._operator("Map", specs.MapSpec(function=func), output)

    @overload
    def flat_map(self, func: FlatMapFunction, output_type: Any = None) -> DataStream: ...

    @overload
    def flat_map(self, func: Callable[[T], Iterable[R] | None]) -> DataStream[R]: ...

    @overload
    def flat_map(self, func: Callable[[T], Any], output_type: Any) -> DataStream: ...

    def flat_map(
        self, func: Callable[[T], Any] | FlatMapFunction, output_type: Any = None
    ) -> DataStream:
        """Make any number of records of each."""
        check_function(func, FlatMapFunction)
        output = output_type_of(func, "flat_map", output_type, many=True)
        return self._operator("FlatMap", specs.FlatMapSpec(function=func), output)

    def filter(self, func: Callable[[T], Any] | FilterFunction) -> DataStream[T]:
        """Keep the records for which the function is true."""
        check_function(func, FilterFunction)
        return self._operator("Filter", specs.FilterSpec(function=func), self._same_type())

    def process(self, func: ProcessFunction, output_type: Any = None) -> DataStream:
        """Handle each record with a ProcessFunction: timestamps and side outputs."""
        if isinstance(func, KeyedProcessFunction):
            raise ArgumentTypeError(
                "a KeyedProcessFunction needs a keyed stream",
                hint="call key_by(selector) before process(...)",
            )
        check_function(func, ProcessFunction, plain=False)
        output = output_type_of(func, "process_element", output_type, many=True)
        return self._operator("PROCESS", specs.ProcessSpec(function=func), output)

    def map_batches(self, func: Callable[..., Any], output_type: Any = None) -> DataStream:
        """Make Arrow record batches of Arrow record batches: whole columns at a time.

        Args:
            func: takes a pyarrow.RecordBatch; gives a RecordBatch, a Table or an iterable of them.
            output_type: the type of the rows it makes; None: as the Arrow schema says.
        """
        if not callable(func):
            raise ArgumentTypeError(f"map_batches takes a callable, not {func!r}")
        output = OutputType(declared_type(output_type), output_type is not None)
        return self._operator("Map Batches", specs.MapBatchesSpec(function=func), output)

    def project(self, *field_indexes: int) -> DataStream:
        """Keep some fields of a tuple, in this order.

        Raises:
            ProgramError: the stream's records are not known to be tuples.
        """
        from flowyarn.common.typeinfo import TupleTypeInfo, Types

        type_info = self.get_type()
        if not isinstance(type_info, TupleTypeInfo):
            raise ProgramError(
                "only Tuple DataStreams can be projected",
                detail=f"the records of {self._transformation.name} are {type_info}",
                hint="declare their type, for example output_type=Types.TUPLE([...]), or use map()",
            )
        fields = type_info.get_field_types()
        if not field_indexes or not all(
            0 <= field_index < len(fields) for field_index in field_indexes
        ):
            raise ArgumentValueError(
                f"project takes positions of fields from 0 to {len(fields) - 1}, "
                f"not {field_indexes}"
            )
        output = OutputType(
            Types.TUPLE([fields[field_index] for field_index in field_indexes]), False
        )
        return self._operator("Projection", specs.ProjectSpec(fields=field_indexes), output)

    def split(self, selector: Callable[[Any], Any]) -> SplitStream:
        """Name each record's way: `split(f).select("high")` has those for which f gave "high".

        Args:
            selector: gives a name, or an iterable of names, for a record.
        """
        if not callable(selector):
            raise ArgumentTypeError(f"split takes a callable, not {selector!r}")
        from flowyarn.datastream.split_stream import SplitStream

        step = self._operator("Split", specs.SplitSpec(selector=selector), self._same_type())
        return SplitStream(self._env, step._transformation)

    def assign_timestamps_and_watermarks(
        self, watermark_strategy: WatermarkStrategy
    ) -> DataStream[T]:
        """Give each record its event time, and make watermarks of these."""
        if watermark_strategy.alignment is not None:
            raise ProgramError(
                "watermark alignment was asked for behind a source, where nothing can be held back",
                hint="give the strategy to env.from_source(...)",
            )
        spec = specs.TimestampsAndWatermarksSpec(strategy=watermark_strategy)
        return self._operator("Timestamps/Watermarks", spec, self._same_type())

    # ------------------------------------------------------------------- several streams

    def union(self, *streams: DataStream) -> DataStream:
        """The records of this stream and of others of the same type, in any order."""
        if not streams:
            return DataStream(self._env, self._transformation)
        inputs = [self._plain()._transformation]
        for stream in streams:
            if stream._env is not self._env:
                raise ProgramError("streams of two environments cannot be united")
            inputs.append(stream._plain()._transformation)
        types = {id(one.output_type): one.output_type for one in inputs}
        first = inputs[0].output_type
        same = first if all(first == one for one in types.values()) else None
        union = UnionTransformation(name="Union", inputs=tuple(inputs), output_type=same)
        return DataStream(self._env, union)

    @overload
    def connect(self, ds: DataStream) -> ConnectedStreams: ...

    @overload
    def connect(self, ds: BroadcastStream) -> BroadcastConnectedStream: ...

    def connect(
        self, ds: DataStream | BroadcastStream
    ) -> ConnectedStreams | BroadcastConnectedStream:
        """This stream beside another one, of any type, handled by one function."""
        from flowyarn.datastream.connected_streams import (
            BroadcastConnectedStream,
            BroadcastStream,
            ConnectedStreams,
        )

        if isinstance(ds, BroadcastStream):
            return BroadcastConnectedStream(self, ds, ds.broadcast_state_descriptors)
        if not isinstance(ds, DataStream):
            raise ArgumentTypeError(f"a stream is connected with a stream, not with {ds!r}")
        return ConnectedStreams(self, ds)

    def join(self, other: DataStream) -> JoinedStreams:
        """Pairs of records of this stream and another that share key and window.

        `a.join(b).where(key_a).equal_to(key_b).window(assigner).apply(function)`
        """
        from flowyarn.datastream.joined_streams import JoinedStreams

        return JoinedStreams(self, _checked_stream(other))

    def co_group(self, other: DataStream) -> CoGroupedStreams:
        """All records of this stream and another that share key and window, as two groups.

        `a.co_group(b).where(key_a).equal_to(key_b).window(assigner).apply(function)`
        """
        from flowyarn.datastream.joined_streams import CoGroupedStreams

        return CoGroupedStreams(self, _checked_stream(other))

    def get_side_output(self, output_tag: OutputTag) -> DataStream:
        """What this step's function emitted under a tag."""
        if not isinstance(output_tag, OutputTag):
            raise ArgumentTypeError(f"get_side_output takes an OutputTag, not {output_tag!r}")
        return DataStream(
            self._env,
            SideOutputTransformation(
                name="Side Output",
                inputs=(self._settable("side output"),),
                output_type=output_tag.type_info,
                declared=output_tag.type_info is not None,
                tag=output_tag.tag_id,
            ),
        )

    # ------------------------------------------------------------------- partitioning

    def key_by(
        self,
        key_selector: Any,
        key_type: TypeInformation | int | str | None = None,
        *more: int | str,
        key_type_info: TypeInformation | None = None,
    ) -> KeyedStream[T]:
        """Bring records of one key together: what follows sees one key's records in one place.

        Args:
            key_selector: a callable or KeySelector, a field's position or name, or a list of them.
            key_type: the type of the key; after a field also the next field.
            more: further fields.
            key_type_info: the name that `key_type` had in PyFlink 1.12.
        """
        from flowyarn.datastream.keyed_stream import KeyedStream

        if isinstance(key_type, (int, str)):
            more = (key_type, *more)
            key_type = None
        key = key_spec(key_selector, *more, records=self.get_type())
        return KeyedStream(self, key, declared_type(key_type or key_type_info))

    def partition_custom(
        self,
        partitioner: Callable[..., Any] | Partitioner,
        key_selector: Callable[..., Any] | KeySelector | int | str,
    ) -> DataStream:
        """Send each record where `partitioner(key, number of partitions)` says."""
        if isinstance(partitioner, Partitioner):
            partition: Any = partitioner.partition
        elif callable(partitioner):
            partition = partitioner
        else:
            raise ArgumentTypeError(
                "parameter partitioner should be type of Partitioner or a callable function",
                detail=f"it is {partitioner!r}",
            )
        return self._partition(PartitionerKind.CUSTOM, key_spec(key_selector), partition)

    def shuffle(self) -> DataStream:
        """Send each record to any instance of the next step, at random."""
        return self._partition(PartitionerKind.SHUFFLE)

    def rebalance(self) -> DataStream:
        """Deal records out over the next step's instances, in turn."""
        return self._partition(PartitionerKind.REBALANCE)

    def rescale(self) -> DataStream:
        """Deal records out in turn, over a part of the next step's instances only."""
        return self._partition(PartitionerKind.RESCALE)

    def forward(self) -> DataStream:
        """Send records to the next step's instance of the same number."""
        return self._partition(PartitionerKind.FORWARD)

    def global_(self) -> DataStream:
        """Send every record to the first instance of the next step."""
        return self._partition(PartitionerKind.GLOBAL)

    @overload
    def broadcast(self) -> DataStream: ...

    @overload
    def broadcast(
        self,
        broadcast_state_descriptor: MapStateDescriptor,
        *other_broadcast_state_descriptors: MapStateDescriptor,
    ) -> BroadcastStream: ...

    def broadcast(
        self,
        broadcast_state_descriptor: MapStateDescriptor | None = None,
        *other_broadcast_state_descriptors: MapStateDescriptor,
    ) -> DataStream | BroadcastStream:
        """Send every record to all instances of the next step.

        With descriptors: as a BroadcastStream, to be connected with another stream whose function
        keeps these records in broadcast state.
        """
        stream = self._partition(PartitionerKind.BROADCAST)
        if broadcast_state_descriptor is None:
            return stream
        from flowyarn.datastream.connected_streams import BroadcastStream
        from flowyarn.datastream.state import MapStateDescriptor

        descriptors = [broadcast_state_descriptor, *other_broadcast_state_descriptors]
        for descriptor in descriptors:
            if not isinstance(descriptor, MapStateDescriptor):
                raise ArgumentTypeError(
                    "broadcast_state_descriptor must be MapStateDescriptor",
                    detail=f"it is {descriptor!r}",
                )
        return BroadcastStream(stream, descriptors)

    # ------------------------------------------------------------------- windows

    def window_all(self, window_assigner: WindowAssigner[Any, Any]) -> AllWindowedStream:
        """Windows over the whole stream, handled by one instance."""
        from flowyarn.datastream.windowed_stream import AllWindowedStream

        return AllWindowedStream(self, window_assigner)

    def time_window_all(self, size: Any, slide: Any = None) -> AllWindowedStream:
        """Tumbling windows of a length, or sliding ones, over the whole stream (event time)."""
        from flowyarn.datastream.windowed_stream import time_window_assigner

        return self.window_all(time_window_assigner(self._env, size, slide))

    def count_window_all(self, size: int, slide: int = 0) -> AllWindowedStream:
        """Windows of so many records, over the whole stream; see `KeyedStream.count_window`."""
        from flowyarn.datastream.windowed_stream import count_window

        return count_window(self.window_all, size, slide)

    # ------------------------------------------------------------------- ends

    def add_sink(self, sink_func: SinkFunction | Callable[[Any], Any] | Sink) -> DataStreamSink:
        """End the stream in a SinkFunction, a callable that takes a record, or a Sink."""
        from flowyarn.io.base import Sink

        if isinstance(sink_func, Sink):
            return self.sink_to(sink_func)
        check_function(sink_func, SinkFunction)
        return self._sink("Unnamed", specs.LegacySinkSpec(function=sink_func))

    def sink_to(self, sink: Sink) -> DataStreamSink:
        """End the stream in a Sink."""
        from flowyarn.io.base import Sink
        from flowyarn.io.discard import DiscardingSink

        if not isinstance(sink, Sink):
            raise ArgumentTypeError(
                f"sink_to takes a Sink, not {sink!r}",
                hint="a SinkFunction goes to add_sink()"
                if isinstance(sink, SinkFunction)
                else None,
            )
        if isinstance(sink, DiscardingSink):
            return self._sink("Writer", specs.DiscardSpec())
        return self._sink("Writer", specs.SinkSpec(sink=sink))

    def print(self, sink_identifier: str | None = None) -> DataStreamSink:
        """Write each record to standard output, as `N> record` where N is the instance."""
        spec = specs.PrintSpec(sink_identifier=sink_identifier or "")
        return self._sink("Print to Std. Out", spec)

    def print_to_err(self, sink_identifier: str | None = None) -> DataStreamSink:
        """Write each record to standard error, as `N> record` where N is the instance."""
        spec = specs.PrintSpec(sink_identifier=sink_identifier or "", to_error=True)
        return self._sink("Print to Std. Err", spec)

    def write_as_text(self, path: str, overwrite: bool = False) -> DataStreamSink:
        """Write each record's text as a line.

        One instance writes the file `path`, several write files 1, 2 ... in a directory of that
        name.
        """
        from flowyarn.io.text_sinks import TextFileSink

        return self._sink("Text File", specs.SinkSpec(sink=TextFileSink(path, overwrite)))

    def write_as_csv(
        self,
        path: str,
        overwrite: bool = False,
        row_delimiter: str = "\n",
        field_delimiter: str = ",",
    ) -> DataStreamSink:
        """Write each tuple or Row as a line of fields."""
        from flowyarn.io.text_sinks import CsvFileSink

        sink = CsvFileSink(path, overwrite, row_delimiter, field_delimiter)
        return self._sink("CSV File", specs.SinkSpec(sink=sink))

    @overload
    def execute_and_collect(
        self, job_execution_name: str | None = None, limit: None = None
    ) -> CloseableIterator: ...

    @overload
    def execute_and_collect(self, job_execution_name: str | None, limit: int) -> list[Any]: ...

    @overload
    def execute_and_collect(self, *, limit: int) -> list[Any]: ...

    def execute_and_collect(
        self, job_execution_name: str | None = None, limit: int | None = None
    ) -> CloseableIterator | list[Any]:
        """Run the job and hand its records back: as they come, or the first `limit` as a list.

        Without a limit, close the iterator (or use it in a `with`): that cancels the job.
        """
        from flowyarn.datastream.closeable_iterator import execute_and_collect

        return execute_and_collect(self._collected(), job_execution_name, limit)

    def _collected(self) -> DataStream:
        """The stream whose records `execute_and_collect` gives."""
        return self._plain()

    def cache(self) -> CachedDataStream:
        """Keep the records of this stream for later jobs of the same environment (bounded ones)."""
        raise ProgramError(
            "cache() is not supported: nothing keeps a stream's records between two jobs",
            hint="write them once (write_as_text, FileSink) and read them in the later job",
        )

    # ------------------------------------------------------------------- inside

    def _operator(
        self,
        name: str,
        spec: specs.OperatorSpec,
        output: OutputType = UNKNOWN,
        **more: Any,
    ) -> DataStream:
        """A step that takes this stream's records."""
        check_functions(spec)
        step = OperatorTransformation(
            name=name,
            inputs=(self._transformation,),
            spec=spec,
            output_type=output.type_info,
            declared=output.declared,
            **more,
        )
        self._env._add(step)
        return DataStream(self._env, step)

    def _with_second(
        self, second: DataStream, name: str, spec: specs.OperatorSpec, output: OutputType
    ) -> DataStream:
        """A step that takes the records of this stream and of another, keyed or not."""
        check_functions(spec)
        step = OperatorTransformation(
            name=name,
            inputs=(self._transformation, second._transformation),
            spec=spec,
            output_type=output.type_info,
            declared=output.declared,
            keys=(self._key, second._key),
            key_types=(self._key_type, second._key_type),
        )
        self._env._add(step)
        return DataStream(self._env, step)

    def _sink(self, name: str, spec: specs.OperatorSpec) -> DataStreamSink:
        step = self._operator(name, spec, is_sink=True)._transformation
        return DataStreamSink(self._env, step)

    def _partition(
        self, kind: PartitionerKind, key: KeySpec | None = None, custom: Any = None
    ) -> DataStream:
        partition = PartitionTransformation(
            name="Partition",
            inputs=(self._transformation,),
            output_type=self._transformation.output_type,
            partitioner=PartitionerSpec(kind=kind, key=key, custom=custom),
        )
        return DataStream(self._env, partition)

    def _plain(self) -> DataStream:
        """The stream without its key."""
        return self

    def _same_type(self) -> OutputType:
        return OutputType(self._transformation.output_type, False)


class DataStreamSource(DataStream[T]):
    """The stream that a source makes."""


class CachedDataStream(DataStream):
    """A stream whose records are kept for later jobs (see `DataStream.cache`)."""

    def invalidate(self) -> None:
        """Forget the kept records."""


class DataStreamSink(StreamSettings):
    """The end of a stream; it can be named and placed."""

    def __init__(self, env: StreamExecutionEnvironment, transformation: Transformation) -> None:
        self._env = env
        self._transformation = transformation


def _checked_stream(other: Any) -> DataStream:
    """The second stream of a join.

    Raises:
        ArgumentTypeError: it is none.
    """
    if not isinstance(other, DataStream):
        raise ArgumentTypeError(f"a stream is joined with a stream, not with {other!r}")
    return other
