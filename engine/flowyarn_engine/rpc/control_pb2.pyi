from flowyarn_engine.graph import job_graph_pb2 as _job_graph_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class ExecutionState(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    CREATED: _ClassVar[ExecutionState]
    SCHEDULED: _ClassVar[ExecutionState]
    DEPLOYING: _ClassVar[ExecutionState]
    INITIALIZING: _ClassVar[ExecutionState]
    RUNNING: _ClassVar[ExecutionState]
    FINISHED: _ClassVar[ExecutionState]
    CANCELING: _ClassVar[ExecutionState]
    CANCELED: _ClassVar[ExecutionState]
    FAILED: _ClassVar[ExecutionState]

class CodeOwner(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    USER: _ClassVar[CodeOwner]
    LIBRARY: _ClassVar[CodeOwner]
    FLOWYARN: _ClassVar[CodeOwner]
CREATED: ExecutionState
SCHEDULED: ExecutionState
DEPLOYING: ExecutionState
INITIALIZING: ExecutionState
RUNNING: ExecutionState
FINISHED: ExecutionState
CANCELING: ExecutionState
CANCELED: ExecutionState
FAILED: ExecutionState
USER: CodeOwner
LIBRARY: CodeOwner
FLOWYARN: CodeOwner

class DataAddress(_message.Message):
    __slots__ = ("slot_id", "task_manager", "host", "port", "unix_path", "host_name")
    SLOT_ID_FIELD_NUMBER: _ClassVar[int]
    TASK_MANAGER_FIELD_NUMBER: _ClassVar[int]
    HOST_FIELD_NUMBER: _ClassVar[int]
    PORT_FIELD_NUMBER: _ClassVar[int]
    UNIX_PATH_FIELD_NUMBER: _ClassVar[int]
    HOST_NAME_FIELD_NUMBER: _ClassVar[int]
    slot_id: str
    task_manager: str
    host: str
    port: int
    unix_path: str
    host_name: str
    def __init__(self, slot_id: _Optional[str] = ..., task_manager: _Optional[str] = ..., host: _Optional[str] = ..., port: _Optional[int] = ..., unix_path: _Optional[str] = ..., host_name: _Optional[str] = ...) -> None: ...

class ExecutionAttempt(_message.Message):
    __slots__ = ("id", "vertex_id", "subtask_index", "attempt_number", "has_run", "function_failed")
    ID_FIELD_NUMBER: _ClassVar[int]
    VERTEX_ID_FIELD_NUMBER: _ClassVar[int]
    SUBTASK_INDEX_FIELD_NUMBER: _ClassVar[int]
    ATTEMPT_NUMBER_FIELD_NUMBER: _ClassVar[int]
    HAS_RUN_FIELD_NUMBER: _ClassVar[int]
    FUNCTION_FAILED_FIELD_NUMBER: _ClassVar[int]
    id: str
    vertex_id: str
    subtask_index: int
    attempt_number: int
    has_run: bool
    function_failed: bool
    def __init__(self, id: _Optional[str] = ..., vertex_id: _Optional[str] = ..., subtask_index: _Optional[int] = ..., attempt_number: _Optional[int] = ..., has_run: bool = ..., function_failed: bool = ...) -> None: ...

class InputGate(_message.Message):
    __slots__ = ("edge", "input_index", "producer_parallelism", "producer_group")
    EDGE_FIELD_NUMBER: _ClassVar[int]
    INPUT_INDEX_FIELD_NUMBER: _ClassVar[int]
    PRODUCER_PARALLELISM_FIELD_NUMBER: _ClassVar[int]
    PRODUCER_GROUP_FIELD_NUMBER: _ClassVar[int]
    edge: int
    input_index: int
    producer_parallelism: int
    producer_group: str
    def __init__(self, edge: _Optional[int] = ..., input_index: _Optional[int] = ..., producer_parallelism: _Optional[int] = ..., producer_group: _Optional[str] = ...) -> None: ...

class SlotAddresses(_message.Message):
    __slots__ = ("job_id", "slots")
    JOB_ID_FIELD_NUMBER: _ClassVar[int]
    SLOTS_FIELD_NUMBER: _ClassVar[int]
    job_id: str
    slots: bytes
    def __init__(self, job_id: _Optional[str] = ..., slots: _Optional[bytes] = ...) -> None: ...

class LocatedSlots(_message.Message):
    __slots__ = ("slots",)
    SLOTS_FIELD_NUMBER: _ClassVar[int]
    slots: _containers.RepeatedCompositeFieldContainer[LocatedSlot]
    def __init__(self, slots: _Optional[_Iterable[_Union[LocatedSlot, _Mapping]]] = ...) -> None: ...

class LocatedSlot(_message.Message):
    __slots__ = ("group", "index", "address")
    GROUP_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    ADDRESS_FIELD_NUMBER: _ClassVar[int]
    group: str
    index: int
    address: DataAddress
    def __init__(self, group: _Optional[str] = ..., index: _Optional[int] = ..., address: _Optional[_Union[DataAddress, _Mapping]] = ...) -> None: ...

class ResultPartition(_message.Message):
    __slots__ = ("edge", "num_channels", "consumer_parallelism", "consumer_max_parallelism")
    EDGE_FIELD_NUMBER: _ClassVar[int]
    NUM_CHANNELS_FIELD_NUMBER: _ClassVar[int]
    CONSUMER_PARALLELISM_FIELD_NUMBER: _ClassVar[int]
    CONSUMER_MAX_PARALLELISM_FIELD_NUMBER: _ClassVar[int]
    edge: int
    num_channels: int
    consumer_parallelism: int
    consumer_max_parallelism: int
    def __init__(self, edge: _Optional[int] = ..., num_channels: _Optional[int] = ..., consumer_parallelism: _Optional[int] = ..., consumer_max_parallelism: _Optional[int] = ...) -> None: ...

class ShuffleOutput(_message.Message):
    __slots__ = ("edge", "directory", "subpartitions", "key_groups", "inline_bytes_max", "is_adaptive")
    EDGE_FIELD_NUMBER: _ClassVar[int]
    DIRECTORY_FIELD_NUMBER: _ClassVar[int]
    SUBPARTITIONS_FIELD_NUMBER: _ClassVar[int]
    KEY_GROUPS_FIELD_NUMBER: _ClassVar[int]
    INLINE_BYTES_MAX_FIELD_NUMBER: _ClassVar[int]
    IS_ADAPTIVE_FIELD_NUMBER: _ClassVar[int]
    edge: int
    directory: str
    subpartitions: int
    key_groups: int
    inline_bytes_max: int
    is_adaptive: bool
    def __init__(self, edge: _Optional[int] = ..., directory: _Optional[str] = ..., subpartitions: _Optional[int] = ..., key_groups: _Optional[int] = ..., inline_bytes_max: _Optional[int] = ..., is_adaptive: bool = ...) -> None: ...

class ShuffleResult(_message.Message):
    __slots__ = ("edge", "file", "inline", "index_offset", "spills", "bytes")
    EDGE_FIELD_NUMBER: _ClassVar[int]
    FILE_FIELD_NUMBER: _ClassVar[int]
    INLINE_FIELD_NUMBER: _ClassVar[int]
    INDEX_OFFSET_FIELD_NUMBER: _ClassVar[int]
    SPILLS_FIELD_NUMBER: _ClassVar[int]
    BYTES_FIELD_NUMBER: _ClassVar[int]
    edge: int
    file: str
    inline: bytes
    index_offset: int
    spills: int
    bytes: int
    def __init__(self, edge: _Optional[int] = ..., file: _Optional[str] = ..., inline: _Optional[bytes] = ..., index_offset: _Optional[int] = ..., spills: _Optional[int] = ..., bytes: _Optional[int] = ...) -> None: ...

class ShuffleInput(_message.Message):
    __slots__ = ("input_index", "directory", "results", "first_subpartition", "end_subpartition")
    INPUT_INDEX_FIELD_NUMBER: _ClassVar[int]
    DIRECTORY_FIELD_NUMBER: _ClassVar[int]
    RESULTS_FIELD_NUMBER: _ClassVar[int]
    FIRST_SUBPARTITION_FIELD_NUMBER: _ClassVar[int]
    END_SUBPARTITION_FIELD_NUMBER: _ClassVar[int]
    input_index: int
    directory: str
    results: _containers.RepeatedCompositeFieldContainer[ShuffleResult]
    first_subpartition: int
    end_subpartition: int
    def __init__(self, input_index: _Optional[int] = ..., directory: _Optional[str] = ..., results: _Optional[_Iterable[_Union[ShuffleResult, _Mapping]]] = ..., first_subpartition: _Optional[int] = ..., end_subpartition: _Optional[int] = ...) -> None: ...

class Checkpointing(_message.Message):
    __slots__ = ("directory", "exactly_once", "inline_bytes_max", "incremental", "on_demand")
    DIRECTORY_FIELD_NUMBER: _ClassVar[int]
    EXACTLY_ONCE_FIELD_NUMBER: _ClassVar[int]
    INLINE_BYTES_MAX_FIELD_NUMBER: _ClassVar[int]
    INCREMENTAL_FIELD_NUMBER: _ClassVar[int]
    ON_DEMAND_FIELD_NUMBER: _ClassVar[int]
    directory: str
    exactly_once: bool
    inline_bytes_max: int
    incremental: bool
    on_demand: bool
    def __init__(self, directory: _Optional[str] = ..., exactly_once: bool = ..., inline_bytes_max: _Optional[int] = ..., incremental: bool = ..., on_demand: bool = ...) -> None: ...

class TaskDeployment(_message.Message):
    __slots__ = ("attempt", "vertex", "edges", "gates", "partitions", "restore", "checkpointing", "shuffle_inputs", "shuffle_outputs")
    ATTEMPT_FIELD_NUMBER: _ClassVar[int]
    VERTEX_FIELD_NUMBER: _ClassVar[int]
    EDGES_FIELD_NUMBER: _ClassVar[int]
    GATES_FIELD_NUMBER: _ClassVar[int]
    PARTITIONS_FIELD_NUMBER: _ClassVar[int]
    RESTORE_FIELD_NUMBER: _ClassVar[int]
    CHECKPOINTING_FIELD_NUMBER: _ClassVar[int]
    SHUFFLE_INPUTS_FIELD_NUMBER: _ClassVar[int]
    SHUFFLE_OUTPUTS_FIELD_NUMBER: _ClassVar[int]
    attempt: ExecutionAttempt
    vertex: _job_graph_pb2.JobVertex
    edges: _containers.RepeatedCompositeFieldContainer[_job_graph_pb2.JobEdge]
    gates: _containers.RepeatedCompositeFieldContainer[InputGate]
    partitions: _containers.RepeatedCompositeFieldContainer[ResultPartition]
    restore: bytes
    checkpointing: Checkpointing
    shuffle_inputs: _containers.RepeatedCompositeFieldContainer[ShuffleInput]
    shuffle_outputs: _containers.RepeatedCompositeFieldContainer[ShuffleOutput]
    def __init__(self, attempt: _Optional[_Union[ExecutionAttempt, _Mapping]] = ..., vertex: _Optional[_Union[_job_graph_pb2.JobVertex, _Mapping]] = ..., edges: _Optional[_Iterable[_Union[_job_graph_pb2.JobEdge, _Mapping]]] = ..., gates: _Optional[_Iterable[_Union[InputGate, _Mapping]]] = ..., partitions: _Optional[_Iterable[_Union[ResultPartition, _Mapping]]] = ..., restore: _Optional[bytes] = ..., checkpointing: _Optional[_Union[Checkpointing, _Mapping]] = ..., shuffle_inputs: _Optional[_Iterable[_Union[ShuffleInput, _Mapping]]] = ..., shuffle_outputs: _Optional[_Iterable[_Union[ShuffleOutput, _Mapping]]] = ...) -> None: ...

class JobInformation(_message.Message):
    __slots__ = ("job_id", "name", "configuration", "environment", "cached_files", "batch", "blobs", "is_staged")
    class ConfigurationEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: str
        def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...
    JOB_ID_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    CONFIGURATION_FIELD_NUMBER: _ClassVar[int]
    ENVIRONMENT_FIELD_NUMBER: _ClassVar[int]
    CACHED_FILES_FIELD_NUMBER: _ClassVar[int]
    BATCH_FIELD_NUMBER: _ClassVar[int]
    BLOBS_FIELD_NUMBER: _ClassVar[int]
    IS_STAGED_FIELD_NUMBER: _ClassVar[int]
    job_id: str
    name: str
    configuration: _containers.ScalarMap[str, str]
    environment: _job_graph_pb2.Environment
    cached_files: _containers.RepeatedCompositeFieldContainer[_job_graph_pb2.CachedFile]
    batch: bool
    blobs: _containers.RepeatedScalarFieldContainer[str]
    is_staged: bool
    def __init__(self, job_id: _Optional[str] = ..., name: _Optional[str] = ..., configuration: _Optional[_Mapping[str, str]] = ..., environment: _Optional[_Union[_job_graph_pb2.Environment, _Mapping]] = ..., cached_files: _Optional[_Iterable[_Union[_job_graph_pb2.CachedFile, _Mapping]]] = ..., batch: bool = ..., blobs: _Optional[_Iterable[str]] = ..., is_staged: bool = ...) -> None: ...

class Failure(_message.Message):
    __slots__ = ("error_class", "message", "traceback", "task", "location", "detail", "hint", "suppresses_restarts", "persists", "peer")
    ERROR_CLASS_FIELD_NUMBER: _ClassVar[int]
    MESSAGE_FIELD_NUMBER: _ClassVar[int]
    TRACEBACK_FIELD_NUMBER: _ClassVar[int]
    TASK_FIELD_NUMBER: _ClassVar[int]
    LOCATION_FIELD_NUMBER: _ClassVar[int]
    DETAIL_FIELD_NUMBER: _ClassVar[int]
    HINT_FIELD_NUMBER: _ClassVar[int]
    SUPPRESSES_RESTARTS_FIELD_NUMBER: _ClassVar[int]
    PERSISTS_FIELD_NUMBER: _ClassVar[int]
    PEER_FIELD_NUMBER: _ClassVar[int]
    error_class: str
    message: str
    traceback: str
    task: str
    location: str
    detail: str
    hint: str
    suppresses_restarts: bool
    persists: bool
    peer: str
    def __init__(self, error_class: _Optional[str] = ..., message: _Optional[str] = ..., traceback: _Optional[str] = ..., task: _Optional[str] = ..., location: _Optional[str] = ..., detail: _Optional[str] = ..., hint: _Optional[str] = ..., suppresses_restarts: bool = ..., persists: bool = ..., peer: _Optional[str] = ...) -> None: ...

class FailureRecord(_message.Message):
    __slots__ = ("failure", "at_ms", "task", "resource_id", "host", "attempt")
    FAILURE_FIELD_NUMBER: _ClassVar[int]
    AT_MS_FIELD_NUMBER: _ClassVar[int]
    TASK_FIELD_NUMBER: _ClassVar[int]
    RESOURCE_ID_FIELD_NUMBER: _ClassVar[int]
    HOST_FIELD_NUMBER: _ClassVar[int]
    ATTEMPT_FIELD_NUMBER: _ClassVar[int]
    failure: Failure
    at_ms: int
    task: str
    resource_id: str
    host: str
    attempt: ExecutionAttempt
    def __init__(self, failure: _Optional[_Union[Failure, _Mapping]] = ..., at_ms: _Optional[int] = ..., task: _Optional[str] = ..., resource_id: _Optional[str] = ..., host: _Optional[str] = ..., attempt: _Optional[_Union[ExecutionAttempt, _Mapping]] = ...) -> None: ...

class PersistedJob(_message.Message):
    __slots__ = ("graph", "started_ms", "failures", "restart_causes", "job_manager_host")
    GRAPH_FIELD_NUMBER: _ClassVar[int]
    STARTED_MS_FIELD_NUMBER: _ClassVar[int]
    FAILURES_FIELD_NUMBER: _ClassVar[int]
    RESTART_CAUSES_FIELD_NUMBER: _ClassVar[int]
    JOB_MANAGER_HOST_FIELD_NUMBER: _ClassVar[int]
    graph: _job_graph_pb2.JobGraph
    started_ms: int
    failures: _containers.RepeatedCompositeFieldContainer[FailureRecord]
    restart_causes: _containers.RepeatedCompositeFieldContainer[FailureRecord]
    job_manager_host: str
    def __init__(self, graph: _Optional[_Union[_job_graph_pb2.JobGraph, _Mapping]] = ..., started_ms: _Optional[int] = ..., failures: _Optional[_Iterable[_Union[FailureRecord, _Mapping]]] = ..., restart_causes: _Optional[_Iterable[_Union[FailureRecord, _Mapping]]] = ..., job_manager_host: _Optional[str] = ...) -> None: ...

class IoMetrics(_message.Message):
    __slots__ = ("records_in", "records_out", "bytes_in", "bytes_out", "busy_ms", "idle_ms", "back_pressured_ms", "input_watermark", "input_watermarks", "output_watermark", "output_idle", "awaits_event_time")
    RECORDS_IN_FIELD_NUMBER: _ClassVar[int]
    RECORDS_OUT_FIELD_NUMBER: _ClassVar[int]
    BYTES_IN_FIELD_NUMBER: _ClassVar[int]
    BYTES_OUT_FIELD_NUMBER: _ClassVar[int]
    BUSY_MS_FIELD_NUMBER: _ClassVar[int]
    IDLE_MS_FIELD_NUMBER: _ClassVar[int]
    BACK_PRESSURED_MS_FIELD_NUMBER: _ClassVar[int]
    INPUT_WATERMARK_FIELD_NUMBER: _ClassVar[int]
    INPUT_WATERMARKS_FIELD_NUMBER: _ClassVar[int]
    OUTPUT_WATERMARK_FIELD_NUMBER: _ClassVar[int]
    OUTPUT_IDLE_FIELD_NUMBER: _ClassVar[int]
    AWAITS_EVENT_TIME_FIELD_NUMBER: _ClassVar[int]
    records_in: int
    records_out: int
    bytes_in: int
    bytes_out: int
    busy_ms: int
    idle_ms: int
    back_pressured_ms: int
    input_watermark: int
    input_watermarks: _containers.RepeatedScalarFieldContainer[int]
    output_watermark: int
    output_idle: bool
    awaits_event_time: bool
    def __init__(self, records_in: _Optional[int] = ..., records_out: _Optional[int] = ..., bytes_in: _Optional[int] = ..., bytes_out: _Optional[int] = ..., busy_ms: _Optional[int] = ..., idle_ms: _Optional[int] = ..., back_pressured_ms: _Optional[int] = ..., input_watermark: _Optional[int] = ..., input_watermarks: _Optional[_Iterable[int]] = ..., output_watermark: _Optional[int] = ..., output_idle: bool = ..., awaits_event_time: bool = ...) -> None: ...

class TaskState(_message.Message):
    __slots__ = ("attempt", "state", "failure", "metrics", "results")
    ATTEMPT_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    FAILURE_FIELD_NUMBER: _ClassVar[int]
    METRICS_FIELD_NUMBER: _ClassVar[int]
    RESULTS_FIELD_NUMBER: _ClassVar[int]
    attempt: ExecutionAttempt
    state: ExecutionState
    failure: Failure
    metrics: IoMetrics
    results: _containers.RepeatedCompositeFieldContainer[ShuffleResult]
    def __init__(self, attempt: _Optional[_Union[ExecutionAttempt, _Mapping]] = ..., state: _Optional[_Union[ExecutionState, str]] = ..., failure: _Optional[_Union[Failure, _Mapping]] = ..., metrics: _Optional[_Union[IoMetrics, _Mapping]] = ..., results: _Optional[_Iterable[_Union[ShuffleResult, _Mapping]]] = ...) -> None: ...

class TaskMetrics(_message.Message):
    __slots__ = ("attempt_id", "io", "values", "blocked")
    class ValuesEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: float
        def __init__(self, key: _Optional[str] = ..., value: _Optional[float] = ...) -> None: ...
    ATTEMPT_ID_FIELD_NUMBER: _ClassVar[int]
    IO_FIELD_NUMBER: _ClassVar[int]
    VALUES_FIELD_NUMBER: _ClassVar[int]
    BLOCKED_FIELD_NUMBER: _ClassVar[int]
    attempt_id: str
    io: IoMetrics
    values: _containers.ScalarMap[str, float]
    blocked: BlockedCall
    def __init__(self, attempt_id: _Optional[str] = ..., io: _Optional[_Union[IoMetrics, _Mapping]] = ..., values: _Optional[_Mapping[str, float]] = ..., blocked: _Optional[_Union[BlockedCall, _Mapping]] = ...) -> None: ...

class BlockedCall(_message.Message):
    __slots__ = ("duration_ms", "user_frame", "inner_frame", "holds_gil", "attempt_id")
    DURATION_MS_FIELD_NUMBER: _ClassVar[int]
    USER_FRAME_FIELD_NUMBER: _ClassVar[int]
    INNER_FRAME_FIELD_NUMBER: _ClassVar[int]
    HOLDS_GIL_FIELD_NUMBER: _ClassVar[int]
    ATTEMPT_ID_FIELD_NUMBER: _ClassVar[int]
    duration_ms: int
    user_frame: str
    inner_frame: str
    holds_gil: bool
    attempt_id: str
    def __init__(self, duration_ms: _Optional[int] = ..., user_frame: _Optional[str] = ..., inner_frame: _Optional[str] = ..., holds_gil: bool = ..., attempt_id: _Optional[str] = ...) -> None: ...

class Blocked(_message.Message):
    __slots__ = ("attempt_ids", "call")
    ATTEMPT_IDS_FIELD_NUMBER: _ClassVar[int]
    CALL_FIELD_NUMBER: _ClassVar[int]
    attempt_ids: _containers.RepeatedScalarFieldContainer[str]
    call: BlockedCall
    def __init__(self, attempt_ids: _Optional[_Iterable[str]] = ..., call: _Optional[_Union[BlockedCall, _Mapping]] = ...) -> None: ...

class OperatorEvent(_message.Message):
    __slots__ = ("job_id", "operator_id", "subtask_index", "attempt_number", "payload", "after_checkpoint")
    JOB_ID_FIELD_NUMBER: _ClassVar[int]
    OPERATOR_ID_FIELD_NUMBER: _ClassVar[int]
    SUBTASK_INDEX_FIELD_NUMBER: _ClassVar[int]
    ATTEMPT_NUMBER_FIELD_NUMBER: _ClassVar[int]
    PAYLOAD_FIELD_NUMBER: _ClassVar[int]
    AFTER_CHECKPOINT_FIELD_NUMBER: _ClassVar[int]
    job_id: str
    operator_id: str
    subtask_index: int
    attempt_number: int
    payload: bytes
    after_checkpoint: int
    def __init__(self, job_id: _Optional[str] = ..., operator_id: _Optional[str] = ..., subtask_index: _Optional[int] = ..., attempt_number: _Optional[int] = ..., payload: _Optional[bytes] = ..., after_checkpoint: _Optional[int] = ...) -> None: ...

class Barrier(_message.Message):
    __slots__ = ("checkpoint_id", "timestamp_ms", "stop", "drain", "whole", "base_id", "savepoint", "native")
    CHECKPOINT_ID_FIELD_NUMBER: _ClassVar[int]
    TIMESTAMP_MS_FIELD_NUMBER: _ClassVar[int]
    STOP_FIELD_NUMBER: _ClassVar[int]
    DRAIN_FIELD_NUMBER: _ClassVar[int]
    WHOLE_FIELD_NUMBER: _ClassVar[int]
    BASE_ID_FIELD_NUMBER: _ClassVar[int]
    SAVEPOINT_FIELD_NUMBER: _ClassVar[int]
    NATIVE_FIELD_NUMBER: _ClassVar[int]
    checkpoint_id: int
    timestamp_ms: int
    stop: bool
    drain: bool
    whole: bool
    base_id: int
    savepoint: str
    native: bool
    def __init__(self, checkpoint_id: _Optional[int] = ..., timestamp_ms: _Optional[int] = ..., stop: bool = ..., drain: bool = ..., whole: bool = ..., base_id: _Optional[int] = ..., savepoint: _Optional[str] = ..., native: bool = ...) -> None: ...

class SlotOffer(_message.Message):
    __slots__ = ("allocation_id", "slot_id", "job_id", "address", "pid")
    ALLOCATION_ID_FIELD_NUMBER: _ClassVar[int]
    SLOT_ID_FIELD_NUMBER: _ClassVar[int]
    JOB_ID_FIELD_NUMBER: _ClassVar[int]
    ADDRESS_FIELD_NUMBER: _ClassVar[int]
    PID_FIELD_NUMBER: _ClassVar[int]
    allocation_id: str
    slot_id: str
    job_id: str
    address: DataAddress
    pid: int
    def __init__(self, allocation_id: _Optional[str] = ..., slot_id: _Optional[str] = ..., job_id: _Optional[str] = ..., address: _Optional[_Union[DataAddress, _Mapping]] = ..., pid: _Optional[int] = ...) -> None: ...

class TaskManagerInfo(_message.Message):
    __slots__ = ("resource_id", "host", "data_port", "slots", "version", "protocol", "python", "memory_bytes", "cpu_cores", "log_dir", "pid", "log_file")
    RESOURCE_ID_FIELD_NUMBER: _ClassVar[int]
    HOST_FIELD_NUMBER: _ClassVar[int]
    DATA_PORT_FIELD_NUMBER: _ClassVar[int]
    SLOTS_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    PROTOCOL_FIELD_NUMBER: _ClassVar[int]
    PYTHON_FIELD_NUMBER: _ClassVar[int]
    MEMORY_BYTES_FIELD_NUMBER: _ClassVar[int]
    CPU_CORES_FIELD_NUMBER: _ClassVar[int]
    LOG_DIR_FIELD_NUMBER: _ClassVar[int]
    PID_FIELD_NUMBER: _ClassVar[int]
    LOG_FILE_FIELD_NUMBER: _ClassVar[int]
    resource_id: str
    host: str
    data_port: int
    slots: int
    version: str
    protocol: str
    python: str
    memory_bytes: int
    cpu_cores: int
    log_dir: str
    pid: int
    log_file: str
    def __init__(self, resource_id: _Optional[str] = ..., host: _Optional[str] = ..., data_port: _Optional[int] = ..., slots: _Optional[int] = ..., version: _Optional[str] = ..., protocol: _Optional[str] = ..., python: _Optional[str] = ..., memory_bytes: _Optional[int] = ..., cpu_cores: _Optional[int] = ..., log_dir: _Optional[str] = ..., pid: _Optional[int] = ..., log_file: _Optional[str] = ...) -> None: ...

class Register(_message.Message):
    __slots__ = ("info", "job_manager_address", "source_address")
    INFO_FIELD_NUMBER: _ClassVar[int]
    JOB_MANAGER_ADDRESS_FIELD_NUMBER: _ClassVar[int]
    SOURCE_ADDRESS_FIELD_NUMBER: _ClassVar[int]
    info: TaskManagerInfo
    job_manager_address: str
    source_address: str
    def __init__(self, info: _Optional[_Union[TaskManagerInfo, _Mapping]] = ..., job_manager_address: _Optional[str] = ..., source_address: _Optional[str] = ...) -> None: ...

class SlotAllocated(_message.Message):
    __slots__ = ("offer",)
    OFFER_FIELD_NUMBER: _ClassVar[int]
    offer: SlotOffer
    def __init__(self, offer: _Optional[_Union[SlotOffer, _Mapping]] = ...) -> None: ...

class SlotLost(_message.Message):
    __slots__ = ("allocation_id", "slot_id", "reason", "expected")
    ALLOCATION_ID_FIELD_NUMBER: _ClassVar[int]
    SLOT_ID_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    EXPECTED_FIELD_NUMBER: _ClassVar[int]
    allocation_id: str
    slot_id: str
    reason: Failure
    expected: bool
    def __init__(self, allocation_id: _Optional[str] = ..., slot_id: _Optional[str] = ..., reason: _Optional[_Union[Failure, _Mapping]] = ..., expected: bool = ...) -> None: ...

class TaskManagerHeartbeat(_message.Message):
    __slots__ = ("sequence", "resident_bytes", "tasks", "full_directories")
    SEQUENCE_FIELD_NUMBER: _ClassVar[int]
    RESIDENT_BYTES_FIELD_NUMBER: _ClassVar[int]
    TASKS_FIELD_NUMBER: _ClassVar[int]
    FULL_DIRECTORIES_FIELD_NUMBER: _ClassVar[int]
    sequence: int
    resident_bytes: int
    tasks: _containers.RepeatedCompositeFieldContainer[TaskMetrics]
    full_directories: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, sequence: _Optional[int] = ..., resident_bytes: _Optional[int] = ..., tasks: _Optional[_Iterable[_Union[TaskMetrics, _Mapping]]] = ..., full_directories: _Optional[_Iterable[str]] = ...) -> None: ...

class CheckpointAcknowledged(_message.Message):
    __slots__ = ("checkpoint_id", "attempt_id", "snapshot", "statistics")
    CHECKPOINT_ID_FIELD_NUMBER: _ClassVar[int]
    ATTEMPT_ID_FIELD_NUMBER: _ClassVar[int]
    SNAPSHOT_FIELD_NUMBER: _ClassVar[int]
    STATISTICS_FIELD_NUMBER: _ClassVar[int]
    checkpoint_id: int
    attempt_id: str
    snapshot: bytes
    statistics: CheckpointStatistics
    def __init__(self, checkpoint_id: _Optional[int] = ..., attempt_id: _Optional[str] = ..., snapshot: _Optional[bytes] = ..., statistics: _Optional[_Union[CheckpointStatistics, _Mapping]] = ...) -> None: ...

class CheckpointStatistics(_message.Message):
    __slots__ = ("state_bytes", "alignment_ms", "sync_ms", "async_ms", "start_delay_ms", "reused_bytes")
    STATE_BYTES_FIELD_NUMBER: _ClassVar[int]
    ALIGNMENT_MS_FIELD_NUMBER: _ClassVar[int]
    SYNC_MS_FIELD_NUMBER: _ClassVar[int]
    ASYNC_MS_FIELD_NUMBER: _ClassVar[int]
    START_DELAY_MS_FIELD_NUMBER: _ClassVar[int]
    REUSED_BYTES_FIELD_NUMBER: _ClassVar[int]
    state_bytes: int
    alignment_ms: int
    sync_ms: int
    async_ms: int
    start_delay_ms: int
    reused_bytes: int
    def __init__(self, state_bytes: _Optional[int] = ..., alignment_ms: _Optional[int] = ..., sync_ms: _Optional[int] = ..., async_ms: _Optional[int] = ..., start_delay_ms: _Optional[int] = ..., reused_bytes: _Optional[int] = ...) -> None: ...

class CheckpointDeclined(_message.Message):
    __slots__ = ("checkpoint_id", "attempt_id", "reason")
    CHECKPOINT_ID_FIELD_NUMBER: _ClassVar[int]
    ATTEMPT_ID_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    checkpoint_id: int
    attempt_id: str
    reason: Failure
    def __init__(self, checkpoint_id: _Optional[int] = ..., attempt_id: _Optional[str] = ..., reason: _Optional[_Union[Failure, _Mapping]] = ...) -> None: ...

class DataEnded(_message.Message):
    __slots__ = ("attempt_id",)
    ATTEMPT_ID_FIELD_NUMBER: _ClassVar[int]
    attempt_id: str
    def __init__(self, attempt_id: _Optional[str] = ...) -> None: ...

class BlobRequest(_message.Message):
    __slots__ = ("digest",)
    DIGEST_FIELD_NUMBER: _ClassVar[int]
    digest: str
    def __init__(self, digest: _Optional[str] = ...) -> None: ...

class LogChunk(_message.Message):
    __slots__ = ("request_id", "data", "total", "missing", "names", "sizes", "mtimes_ms")
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    DATA_FIELD_NUMBER: _ClassVar[int]
    TOTAL_FIELD_NUMBER: _ClassVar[int]
    MISSING_FIELD_NUMBER: _ClassVar[int]
    NAMES_FIELD_NUMBER: _ClassVar[int]
    SIZES_FIELD_NUMBER: _ClassVar[int]
    MTIMES_MS_FIELD_NUMBER: _ClassVar[int]
    request_id: str
    data: bytes
    total: int
    missing: bool
    names: _containers.RepeatedScalarFieldContainer[str]
    sizes: _containers.RepeatedScalarFieldContainer[int]
    mtimes_ms: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, request_id: _Optional[str] = ..., data: _Optional[bytes] = ..., total: _Optional[int] = ..., missing: bool = ..., names: _Optional[_Iterable[str]] = ..., sizes: _Optional[_Iterable[int]] = ..., mtimes_ms: _Optional[_Iterable[int]] = ...) -> None: ...

class Goodbye(_message.Message):
    __slots__ = ("reason",)
    REASON_FIELD_NUMBER: _ClassVar[int]
    reason: str
    def __init__(self, reason: _Optional[str] = ...) -> None: ...

class ToJobManager(_message.Message):
    __slots__ = ("epoch", "hello", "register", "slot_allocated", "slot_lost", "task_state", "heartbeat", "for_job", "log_chunk", "goodbye")
    EPOCH_FIELD_NUMBER: _ClassVar[int]
    HELLO_FIELD_NUMBER: _ClassVar[int]
    REGISTER_FIELD_NUMBER: _ClassVar[int]
    SLOT_ALLOCATED_FIELD_NUMBER: _ClassVar[int]
    SLOT_LOST_FIELD_NUMBER: _ClassVar[int]
    TASK_STATE_FIELD_NUMBER: _ClassVar[int]
    HEARTBEAT_FIELD_NUMBER: _ClassVar[int]
    FOR_JOB_FIELD_NUMBER: _ClassVar[int]
    LOG_CHUNK_FIELD_NUMBER: _ClassVar[int]
    GOODBYE_FIELD_NUMBER: _ClassVar[int]
    epoch: str
    hello: Hello
    register: Register
    slot_allocated: SlotAllocated
    slot_lost: SlotLost
    task_state: TaskStateUpdate
    heartbeat: TaskManagerHeartbeat
    for_job: ForJob
    log_chunk: LogChunk
    goodbye: Goodbye
    def __init__(self, epoch: _Optional[str] = ..., hello: _Optional[_Union[Hello, _Mapping]] = ..., register: _Optional[_Union[Register, _Mapping]] = ..., slot_allocated: _Optional[_Union[SlotAllocated, _Mapping]] = ..., slot_lost: _Optional[_Union[SlotLost, _Mapping]] = ..., task_state: _Optional[_Union[TaskStateUpdate, _Mapping]] = ..., heartbeat: _Optional[_Union[TaskManagerHeartbeat, _Mapping]] = ..., for_job: _Optional[_Union[ForJob, _Mapping]] = ..., log_chunk: _Optional[_Union[LogChunk, _Mapping]] = ..., goodbye: _Optional[_Union[Goodbye, _Mapping]] = ...) -> None: ...

class TaskStateUpdate(_message.Message):
    __slots__ = ("job_id", "state")
    JOB_ID_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    job_id: str
    state: TaskState
    def __init__(self, job_id: _Optional[str] = ..., state: _Optional[_Union[TaskState, _Mapping]] = ...) -> None: ...

class ForJob(_message.Message):
    __slots__ = ("job_id", "message")
    JOB_ID_FIELD_NUMBER: _ClassVar[int]
    MESSAGE_FIELD_NUMBER: _ClassVar[int]
    job_id: str
    message: FromSlot
    def __init__(self, job_id: _Optional[str] = ..., message: _Optional[_Union[FromSlot, _Mapping]] = ...) -> None: ...

class Hello(_message.Message):
    __slots__ = ("protocol", "python", "version", "nonce", "proof")
    PROTOCOL_FIELD_NUMBER: _ClassVar[int]
    PYTHON_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    NONCE_FIELD_NUMBER: _ClassVar[int]
    PROOF_FIELD_NUMBER: _ClassVar[int]
    protocol: str
    python: str
    version: str
    nonce: bytes
    proof: bytes
    def __init__(self, protocol: _Optional[str] = ..., python: _Optional[str] = ..., version: _Optional[str] = ..., nonce: _Optional[bytes] = ..., proof: _Optional[bytes] = ...) -> None: ...

class Registered(_message.Message):
    __slots__ = ("heartbeat_interval_ms", "heartbeat_timeout_ms", "source_address")
    HEARTBEAT_INTERVAL_MS_FIELD_NUMBER: _ClassVar[int]
    HEARTBEAT_TIMEOUT_MS_FIELD_NUMBER: _ClassVar[int]
    SOURCE_ADDRESS_FIELD_NUMBER: _ClassVar[int]
    heartbeat_interval_ms: int
    heartbeat_timeout_ms: int
    source_address: str
    def __init__(self, heartbeat_interval_ms: _Optional[int] = ..., heartbeat_timeout_ms: _Optional[int] = ..., source_address: _Optional[str] = ...) -> None: ...

class Refused(_message.Message):
    __slots__ = ("reason",)
    REASON_FIELD_NUMBER: _ClassVar[int]
    reason: str
    def __init__(self, reason: _Optional[str] = ...) -> None: ...

class AllocateSlot(_message.Message):
    __slots__ = ("allocation_id", "job")
    ALLOCATION_ID_FIELD_NUMBER: _ClassVar[int]
    JOB_FIELD_NUMBER: _ClassVar[int]
    allocation_id: str
    job: JobInformation
    def __init__(self, allocation_id: _Optional[str] = ..., job: _Optional[_Union[JobInformation, _Mapping]] = ...) -> None: ...

class FreeSlot(_message.Message):
    __slots__ = ("allocation_id", "reason")
    ALLOCATION_ID_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    allocation_id: str
    reason: str
    def __init__(self, allocation_id: _Optional[str] = ..., reason: _Optional[str] = ...) -> None: ...

class DeployTasks(_message.Message):
    __slots__ = ("allocation_id", "tasks")
    ALLOCATION_ID_FIELD_NUMBER: _ClassVar[int]
    TASKS_FIELD_NUMBER: _ClassVar[int]
    allocation_id: str
    tasks: _containers.RepeatedCompositeFieldContainer[TaskDeployment]
    def __init__(self, allocation_id: _Optional[str] = ..., tasks: _Optional[_Iterable[_Union[TaskDeployment, _Mapping]]] = ...) -> None: ...

class CancelTasks(_message.Message):
    __slots__ = ("allocation_id", "attempt_ids")
    ALLOCATION_ID_FIELD_NUMBER: _ClassVar[int]
    ATTEMPT_IDS_FIELD_NUMBER: _ClassVar[int]
    allocation_id: str
    attempt_ids: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, allocation_id: _Optional[str] = ..., attempt_ids: _Optional[_Iterable[str]] = ...) -> None: ...

class TriggerCheckpoint(_message.Message):
    __slots__ = ("barrier", "attempt_ids")
    BARRIER_FIELD_NUMBER: _ClassVar[int]
    ATTEMPT_IDS_FIELD_NUMBER: _ClassVar[int]
    barrier: Barrier
    attempt_ids: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, barrier: _Optional[_Union[Barrier, _Mapping]] = ..., attempt_ids: _Optional[_Iterable[str]] = ...) -> None: ...

class NotifyCheckpoint(_message.Message):
    __slots__ = ("checkpoint_id", "completed", "attempt_ids")
    CHECKPOINT_ID_FIELD_NUMBER: _ClassVar[int]
    COMPLETED_FIELD_NUMBER: _ClassVar[int]
    ATTEMPT_IDS_FIELD_NUMBER: _ClassVar[int]
    checkpoint_id: int
    completed: bool
    attempt_ids: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, checkpoint_id: _Optional[int] = ..., completed: bool = ..., attempt_ids: _Optional[_Iterable[str]] = ...) -> None: ...

class EndSources(_message.Message):
    __slots__ = ("attempt_ids",)
    ATTEMPT_IDS_FIELD_NUMBER: _ClassVar[int]
    attempt_ids: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, attempt_ids: _Optional[_Iterable[str]] = ...) -> None: ...

class CloseTasks(_message.Message):
    __slots__ = ("attempt_ids",)
    ATTEMPT_IDS_FIELD_NUMBER: _ClassVar[int]
    attempt_ids: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, attempt_ids: _Optional[_Iterable[str]] = ...) -> None: ...

class HeartbeatRequest(_message.Message):
    __slots__ = ("sequence",)
    SEQUENCE_FIELD_NUMBER: _ClassVar[int]
    sequence: int
    def __init__(self, sequence: _Optional[int] = ...) -> None: ...

class LogRequest(_message.Message):
    __slots__ = ("request_id", "name", "offset", "length", "list", "threads")
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    OFFSET_FIELD_NUMBER: _ClassVar[int]
    LENGTH_FIELD_NUMBER: _ClassVar[int]
    LIST_FIELD_NUMBER: _ClassVar[int]
    THREADS_FIELD_NUMBER: _ClassVar[int]
    request_id: str
    name: str
    offset: int
    length: int
    list: bool
    threads: bool
    def __init__(self, request_id: _Optional[str] = ..., name: _Optional[str] = ..., offset: _Optional[int] = ..., length: _Optional[int] = ..., list: bool = ..., threads: bool = ...) -> None: ...

class Shutdown(_message.Message):
    __slots__ = ("reason",)
    REASON_FIELD_NUMBER: _ClassVar[int]
    reason: str
    def __init__(self, reason: _Optional[str] = ...) -> None: ...

class HadoopTokens(_message.Message):
    __slots__ = ("credentials",)
    CREDENTIALS_FIELD_NUMBER: _ClassVar[int]
    credentials: bytes
    def __init__(self, credentials: _Optional[bytes] = ...) -> None: ...

class ForSlot(_message.Message):
    __slots__ = ("allocation_id", "message")
    ALLOCATION_ID_FIELD_NUMBER: _ClassVar[int]
    MESSAGE_FIELD_NUMBER: _ClassVar[int]
    allocation_id: str
    message: ToSlot
    def __init__(self, allocation_id: _Optional[str] = ..., message: _Optional[_Union[ToSlot, _Mapping]] = ...) -> None: ...

class ToTaskManager(_message.Message):
    __slots__ = ("epoch", "hello", "registered", "refused", "allocate_slot", "free_slot", "deploy_tasks", "cancel_tasks", "for_slot", "heartbeat", "log_request", "shutdown", "hadoop_tokens", "slot_addresses")
    EPOCH_FIELD_NUMBER: _ClassVar[int]
    HELLO_FIELD_NUMBER: _ClassVar[int]
    REGISTERED_FIELD_NUMBER: _ClassVar[int]
    REFUSED_FIELD_NUMBER: _ClassVar[int]
    ALLOCATE_SLOT_FIELD_NUMBER: _ClassVar[int]
    FREE_SLOT_FIELD_NUMBER: _ClassVar[int]
    DEPLOY_TASKS_FIELD_NUMBER: _ClassVar[int]
    CANCEL_TASKS_FIELD_NUMBER: _ClassVar[int]
    FOR_SLOT_FIELD_NUMBER: _ClassVar[int]
    HEARTBEAT_FIELD_NUMBER: _ClassVar[int]
    LOG_REQUEST_FIELD_NUMBER: _ClassVar[int]
    SHUTDOWN_FIELD_NUMBER: _ClassVar[int]
    HADOOP_TOKENS_FIELD_NUMBER: _ClassVar[int]
    SLOT_ADDRESSES_FIELD_NUMBER: _ClassVar[int]
    epoch: str
    hello: Hello
    registered: Registered
    refused: Refused
    allocate_slot: AllocateSlot
    free_slot: FreeSlot
    deploy_tasks: DeployTasks
    cancel_tasks: CancelTasks
    for_slot: ForSlot
    heartbeat: HeartbeatRequest
    log_request: LogRequest
    shutdown: Shutdown
    hadoop_tokens: HadoopTokens
    slot_addresses: SlotAddresses
    def __init__(self, epoch: _Optional[str] = ..., hello: _Optional[_Union[Hello, _Mapping]] = ..., registered: _Optional[_Union[Registered, _Mapping]] = ..., refused: _Optional[_Union[Refused, _Mapping]] = ..., allocate_slot: _Optional[_Union[AllocateSlot, _Mapping]] = ..., free_slot: _Optional[_Union[FreeSlot, _Mapping]] = ..., deploy_tasks: _Optional[_Union[DeployTasks, _Mapping]] = ..., cancel_tasks: _Optional[_Union[CancelTasks, _Mapping]] = ..., for_slot: _Optional[_Union[ForSlot, _Mapping]] = ..., heartbeat: _Optional[_Union[HeartbeatRequest, _Mapping]] = ..., log_request: _Optional[_Union[LogRequest, _Mapping]] = ..., shutdown: _Optional[_Union[Shutdown, _Mapping]] = ..., hadoop_tokens: _Optional[_Union[HadoopTokens, _Mapping]] = ..., slot_addresses: _Optional[_Union[SlotAddresses, _Mapping]] = ...) -> None: ...

class StartSlot(_message.Message):
    __slots__ = ("slot_id", "task_manager", "job", "blob_dir", "work_dir", "secret", "bind_host", "epoch", "in_process", "data_ports", "certificates", "sends_logs", "commits", "heartbeat_timeout_ms", "managed_memory_bytes", "host_name", "local_state_dirs")
    SLOT_ID_FIELD_NUMBER: _ClassVar[int]
    TASK_MANAGER_FIELD_NUMBER: _ClassVar[int]
    JOB_FIELD_NUMBER: _ClassVar[int]
    BLOB_DIR_FIELD_NUMBER: _ClassVar[int]
    WORK_DIR_FIELD_NUMBER: _ClassVar[int]
    SECRET_FIELD_NUMBER: _ClassVar[int]
    BIND_HOST_FIELD_NUMBER: _ClassVar[int]
    EPOCH_FIELD_NUMBER: _ClassVar[int]
    IN_PROCESS_FIELD_NUMBER: _ClassVar[int]
    DATA_PORTS_FIELD_NUMBER: _ClassVar[int]
    CERTIFICATES_FIELD_NUMBER: _ClassVar[int]
    SENDS_LOGS_FIELD_NUMBER: _ClassVar[int]
    COMMITS_FIELD_NUMBER: _ClassVar[int]
    HEARTBEAT_TIMEOUT_MS_FIELD_NUMBER: _ClassVar[int]
    MANAGED_MEMORY_BYTES_FIELD_NUMBER: _ClassVar[int]
    HOST_NAME_FIELD_NUMBER: _ClassVar[int]
    LOCAL_STATE_DIRS_FIELD_NUMBER: _ClassVar[int]
    slot_id: str
    task_manager: str
    job: JobInformation
    blob_dir: str
    work_dir: str
    secret: bytes
    bind_host: str
    epoch: str
    in_process: bool
    data_ports: _containers.RepeatedScalarFieldContainer[int]
    certificates: Certificates
    sends_logs: bool
    commits: bool
    heartbeat_timeout_ms: int
    managed_memory_bytes: int
    host_name: str
    local_state_dirs: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, slot_id: _Optional[str] = ..., task_manager: _Optional[str] = ..., job: _Optional[_Union[JobInformation, _Mapping]] = ..., blob_dir: _Optional[str] = ..., work_dir: _Optional[str] = ..., secret: _Optional[bytes] = ..., bind_host: _Optional[str] = ..., epoch: _Optional[str] = ..., in_process: bool = ..., data_ports: _Optional[_Iterable[int]] = ..., certificates: _Optional[_Union[Certificates, _Mapping]] = ..., sends_logs: bool = ..., commits: bool = ..., heartbeat_timeout_ms: _Optional[int] = ..., managed_memory_bytes: _Optional[int] = ..., host_name: _Optional[str] = ..., local_state_dirs: _Optional[_Iterable[str]] = ...) -> None: ...

class Certificates(_message.Message):
    __slots__ = ("authority", "certificate", "key", "server_name")
    AUTHORITY_FIELD_NUMBER: _ClassVar[int]
    CERTIFICATE_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    SERVER_NAME_FIELD_NUMBER: _ClassVar[int]
    authority: bytes
    certificate: bytes
    key: bytes
    server_name: str
    def __init__(self, authority: _Optional[bytes] = ..., certificate: _Optional[bytes] = ..., key: _Optional[bytes] = ..., server_name: _Optional[str] = ...) -> None: ...

class SlotReady(_message.Message):
    __slots__ = ("address", "pid")
    ADDRESS_FIELD_NUMBER: _ClassVar[int]
    PID_FIELD_NUMBER: _ClassVar[int]
    address: DataAddress
    pid: int
    def __init__(self, address: _Optional[_Union[DataAddress, _Mapping]] = ..., pid: _Optional[int] = ...) -> None: ...

class SlotFailed(_message.Message):
    __slots__ = ("reason",)
    REASON_FIELD_NUMBER: _ClassVar[int]
    reason: Failure
    def __init__(self, reason: _Optional[_Union[Failure, _Mapping]] = ...) -> None: ...

class ToSlot(_message.Message):
    __slots__ = ("start", "deploy_tasks", "cancel_tasks", "trigger_checkpoint", "notify_checkpoint", "operator_event", "shutdown", "start_coordinators", "subtask_ready", "subtask_failed", "snapshot_coordinators", "commit", "close_tasks", "end_sources", "slot_addresses", "for_host", "resume_process", "profile")
    START_FIELD_NUMBER: _ClassVar[int]
    DEPLOY_TASKS_FIELD_NUMBER: _ClassVar[int]
    CANCEL_TASKS_FIELD_NUMBER: _ClassVar[int]
    TRIGGER_CHECKPOINT_FIELD_NUMBER: _ClassVar[int]
    NOTIFY_CHECKPOINT_FIELD_NUMBER: _ClassVar[int]
    OPERATOR_EVENT_FIELD_NUMBER: _ClassVar[int]
    SHUTDOWN_FIELD_NUMBER: _ClassVar[int]
    START_COORDINATORS_FIELD_NUMBER: _ClassVar[int]
    SUBTASK_READY_FIELD_NUMBER: _ClassVar[int]
    SUBTASK_FAILED_FIELD_NUMBER: _ClassVar[int]
    SNAPSHOT_COORDINATORS_FIELD_NUMBER: _ClassVar[int]
    COMMIT_FIELD_NUMBER: _ClassVar[int]
    CLOSE_TASKS_FIELD_NUMBER: _ClassVar[int]
    END_SOURCES_FIELD_NUMBER: _ClassVar[int]
    SLOT_ADDRESSES_FIELD_NUMBER: _ClassVar[int]
    FOR_HOST_FIELD_NUMBER: _ClassVar[int]
    RESUME_PROCESS_FIELD_NUMBER: _ClassVar[int]
    PROFILE_FIELD_NUMBER: _ClassVar[int]
    start: StartSlot
    deploy_tasks: DeployTasks
    cancel_tasks: CancelTasks
    trigger_checkpoint: TriggerCheckpoint
    notify_checkpoint: NotifyCheckpoint
    operator_event: OperatorEvent
    shutdown: Shutdown
    start_coordinators: StartCoordinators
    subtask_ready: SubtaskReady
    subtask_failed: SubtaskFailed
    snapshot_coordinators: SnapshotCoordinators
    commit: Commit
    close_tasks: CloseTasks
    end_sources: EndSources
    slot_addresses: SlotAddresses
    for_host: ForHost
    resume_process: ResumeProcess
    profile: Profile
    def __init__(self, start: _Optional[_Union[StartSlot, _Mapping]] = ..., deploy_tasks: _Optional[_Union[DeployTasks, _Mapping]] = ..., cancel_tasks: _Optional[_Union[CancelTasks, _Mapping]] = ..., trigger_checkpoint: _Optional[_Union[TriggerCheckpoint, _Mapping]] = ..., notify_checkpoint: _Optional[_Union[NotifyCheckpoint, _Mapping]] = ..., operator_event: _Optional[_Union[OperatorEvent, _Mapping]] = ..., shutdown: _Optional[_Union[Shutdown, _Mapping]] = ..., start_coordinators: _Optional[_Union[StartCoordinators, _Mapping]] = ..., subtask_ready: _Optional[_Union[SubtaskReady, _Mapping]] = ..., subtask_failed: _Optional[_Union[SubtaskFailed, _Mapping]] = ..., snapshot_coordinators: _Optional[_Union[SnapshotCoordinators, _Mapping]] = ..., commit: _Optional[_Union[Commit, _Mapping]] = ..., close_tasks: _Optional[_Union[CloseTasks, _Mapping]] = ..., end_sources: _Optional[_Union[EndSources, _Mapping]] = ..., slot_addresses: _Optional[_Union[SlotAddresses, _Mapping]] = ..., for_host: _Optional[_Union[ForHost, _Mapping]] = ..., resume_process: _Optional[_Union[ResumeProcess, _Mapping]] = ..., profile: _Optional[_Union[Profile, _Mapping]] = ...) -> None: ...

class ForHost(_message.Message):
    __slots__ = ("host", "message")
    HOST_FIELD_NUMBER: _ClassVar[int]
    MESSAGE_FIELD_NUMBER: _ClassVar[int]
    host: int
    message: ToSlot
    def __init__(self, host: _Optional[int] = ..., message: _Optional[_Union[ToSlot, _Mapping]] = ...) -> None: ...

class FromHost(_message.Message):
    __slots__ = ("host", "message")
    HOST_FIELD_NUMBER: _ClassVar[int]
    MESSAGE_FIELD_NUMBER: _ClassVar[int]
    host: int
    message: FromSlot
    def __init__(self, host: _Optional[int] = ..., message: _Optional[_Union[FromSlot, _Mapping]] = ...) -> None: ...

class StartCoordinators(_message.Message):
    __slots__ = ("coordinators", "restored_checkpoint_id", "recover", "committed", "run")
    COORDINATORS_FIELD_NUMBER: _ClassVar[int]
    RESTORED_CHECKPOINT_ID_FIELD_NUMBER: _ClassVar[int]
    RECOVER_FIELD_NUMBER: _ClassVar[int]
    COMMITTED_FIELD_NUMBER: _ClassVar[int]
    RUN_FIELD_NUMBER: _ClassVar[int]
    coordinators: _containers.RepeatedCompositeFieldContainer[CoordinatorSpec]
    restored_checkpoint_id: int
    recover: bool
    committed: bool
    run: str
    def __init__(self, coordinators: _Optional[_Iterable[_Union[CoordinatorSpec, _Mapping]]] = ..., restored_checkpoint_id: _Optional[int] = ..., recover: bool = ..., committed: bool = ..., run: _Optional[str] = ...) -> None: ...

class CoordinatorSpec(_message.Message):
    __slots__ = ("operator_id", "name", "blob", "parallelism", "restore", "committables")
    OPERATOR_ID_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    BLOB_FIELD_NUMBER: _ClassVar[int]
    PARALLELISM_FIELD_NUMBER: _ClassVar[int]
    RESTORE_FIELD_NUMBER: _ClassVar[int]
    COMMITTABLES_FIELD_NUMBER: _ClassVar[int]
    operator_id: str
    name: str
    blob: str
    parallelism: int
    restore: bytes
    committables: _containers.RepeatedScalarFieldContainer[bytes]
    def __init__(self, operator_id: _Optional[str] = ..., name: _Optional[str] = ..., blob: _Optional[str] = ..., parallelism: _Optional[int] = ..., restore: _Optional[bytes] = ..., committables: _Optional[_Iterable[bytes]] = ...) -> None: ...

class SnapshotCoordinators(_message.Message):
    __slots__ = ("checkpoint_id", "operator_ids")
    CHECKPOINT_ID_FIELD_NUMBER: _ClassVar[int]
    OPERATOR_IDS_FIELD_NUMBER: _ClassVar[int]
    checkpoint_id: int
    operator_ids: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, checkpoint_id: _Optional[int] = ..., operator_ids: _Optional[_Iterable[str]] = ...) -> None: ...

class Commit(_message.Message):
    __slots__ = ("checkpoint_id", "operators", "savepoint")
    CHECKPOINT_ID_FIELD_NUMBER: _ClassVar[int]
    OPERATORS_FIELD_NUMBER: _ClassVar[int]
    SAVEPOINT_FIELD_NUMBER: _ClassVar[int]
    checkpoint_id: int
    operators: _containers.RepeatedCompositeFieldContainer[Committables]
    savepoint: bool
    def __init__(self, checkpoint_id: _Optional[int] = ..., operators: _Optional[_Iterable[_Union[Committables, _Mapping]]] = ..., savepoint: bool = ...) -> None: ...

class Committables(_message.Message):
    __slots__ = ("operator_id", "committables")
    OPERATOR_ID_FIELD_NUMBER: _ClassVar[int]
    COMMITTABLES_FIELD_NUMBER: _ClassVar[int]
    operator_id: str
    committables: _containers.RepeatedScalarFieldContainer[bytes]
    def __init__(self, operator_id: _Optional[str] = ..., committables: _Optional[_Iterable[bytes]] = ...) -> None: ...

class SubtaskReady(_message.Message):
    __slots__ = ("operator_id", "subtask_index", "attempt_number", "restored_checkpoint_id")
    OPERATOR_ID_FIELD_NUMBER: _ClassVar[int]
    SUBTASK_INDEX_FIELD_NUMBER: _ClassVar[int]
    ATTEMPT_NUMBER_FIELD_NUMBER: _ClassVar[int]
    RESTORED_CHECKPOINT_ID_FIELD_NUMBER: _ClassVar[int]
    operator_id: str
    subtask_index: int
    attempt_number: int
    restored_checkpoint_id: int
    def __init__(self, operator_id: _Optional[str] = ..., subtask_index: _Optional[int] = ..., attempt_number: _Optional[int] = ..., restored_checkpoint_id: _Optional[int] = ...) -> None: ...

class SubtaskFailed(_message.Message):
    __slots__ = ("operator_id", "subtask_index", "attempt_number")
    OPERATOR_ID_FIELD_NUMBER: _ClassVar[int]
    SUBTASK_INDEX_FIELD_NUMBER: _ClassVar[int]
    ATTEMPT_NUMBER_FIELD_NUMBER: _ClassVar[int]
    operator_id: str
    subtask_index: int
    attempt_number: int
    def __init__(self, operator_id: _Optional[str] = ..., subtask_index: _Optional[int] = ..., attempt_number: _Optional[int] = ...) -> None: ...

class FromSlot(_message.Message):
    __slots__ = ("ready", "failed", "task_state", "operator_event", "metrics", "checkpoint_acknowledged", "checkpoint_declined", "coordinator_failed", "coordinators_ready", "coordinator_snapshot", "committed", "log_record", "data_ended", "from_host", "process_paused", "profiled", "failed_call", "blocked")
    READY_FIELD_NUMBER: _ClassVar[int]
    FAILED_FIELD_NUMBER: _ClassVar[int]
    TASK_STATE_FIELD_NUMBER: _ClassVar[int]
    OPERATOR_EVENT_FIELD_NUMBER: _ClassVar[int]
    METRICS_FIELD_NUMBER: _ClassVar[int]
    CHECKPOINT_ACKNOWLEDGED_FIELD_NUMBER: _ClassVar[int]
    CHECKPOINT_DECLINED_FIELD_NUMBER: _ClassVar[int]
    COORDINATOR_FAILED_FIELD_NUMBER: _ClassVar[int]
    COORDINATORS_READY_FIELD_NUMBER: _ClassVar[int]
    COORDINATOR_SNAPSHOT_FIELD_NUMBER: _ClassVar[int]
    COMMITTED_FIELD_NUMBER: _ClassVar[int]
    LOG_RECORD_FIELD_NUMBER: _ClassVar[int]
    DATA_ENDED_FIELD_NUMBER: _ClassVar[int]
    FROM_HOST_FIELD_NUMBER: _ClassVar[int]
    PROCESS_PAUSED_FIELD_NUMBER: _ClassVar[int]
    PROFILED_FIELD_NUMBER: _ClassVar[int]
    FAILED_CALL_FIELD_NUMBER: _ClassVar[int]
    BLOCKED_FIELD_NUMBER: _ClassVar[int]
    ready: SlotReady
    failed: SlotFailed
    task_state: TaskState
    operator_event: OperatorEvent
    metrics: SlotMetrics
    checkpoint_acknowledged: CheckpointAcknowledged
    checkpoint_declined: CheckpointDeclined
    coordinator_failed: CoordinatorFailed
    coordinators_ready: CoordinatorsReady
    coordinator_snapshot: CoordinatorSnapshot
    committed: Committed
    log_record: bytes
    data_ended: DataEnded
    from_host: FromHost
    process_paused: ProcessPaused
    profiled: Profiled
    failed_call: FailedCall
    blocked: Blocked
    def __init__(self, ready: _Optional[_Union[SlotReady, _Mapping]] = ..., failed: _Optional[_Union[SlotFailed, _Mapping]] = ..., task_state: _Optional[_Union[TaskState, _Mapping]] = ..., operator_event: _Optional[_Union[OperatorEvent, _Mapping]] = ..., metrics: _Optional[_Union[SlotMetrics, _Mapping]] = ..., checkpoint_acknowledged: _Optional[_Union[CheckpointAcknowledged, _Mapping]] = ..., checkpoint_declined: _Optional[_Union[CheckpointDeclined, _Mapping]] = ..., coordinator_failed: _Optional[_Union[CoordinatorFailed, _Mapping]] = ..., coordinators_ready: _Optional[_Union[CoordinatorsReady, _Mapping]] = ..., coordinator_snapshot: _Optional[_Union[CoordinatorSnapshot, _Mapping]] = ..., committed: _Optional[_Union[Committed, _Mapping]] = ..., log_record: _Optional[bytes] = ..., data_ended: _Optional[_Union[DataEnded, _Mapping]] = ..., from_host: _Optional[_Union[FromHost, _Mapping]] = ..., process_paused: _Optional[_Union[ProcessPaused, _Mapping]] = ..., profiled: _Optional[_Union[Profiled, _Mapping]] = ..., failed_call: _Optional[_Union[FailedCall, _Mapping]] = ..., blocked: _Optional[_Union[Blocked, _Mapping]] = ...) -> None: ...

class FailedCall(_message.Message):
    __slots__ = ("text", "dead_letter", "operator_id", "subtask_index", "number")
    TEXT_FIELD_NUMBER: _ClassVar[int]
    DEAD_LETTER_FIELD_NUMBER: _ClassVar[int]
    OPERATOR_ID_FIELD_NUMBER: _ClassVar[int]
    SUBTASK_INDEX_FIELD_NUMBER: _ClassVar[int]
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    text: str
    dead_letter: bool
    operator_id: str
    subtask_index: int
    number: int
    def __init__(self, text: _Optional[str] = ..., dead_letter: bool = ..., operator_id: _Optional[str] = ..., subtask_index: _Optional[int] = ..., number: _Optional[int] = ...) -> None: ...

class ProcessPaused(_message.Message):
    __slots__ = ("allocation_id",)
    ALLOCATION_ID_FIELD_NUMBER: _ClassVar[int]
    allocation_id: str
    def __init__(self, allocation_id: _Optional[str] = ...) -> None: ...

class ResumeProcess(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class Profile(_message.Message):
    __slots__ = ("request_id", "duration_ms")
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    DURATION_MS_FIELD_NUMBER: _ClassVar[int]
    request_id: str
    duration_ms: int
    def __init__(self, request_id: _Optional[str] = ..., duration_ms: _Optional[int] = ...) -> None: ...

class Profiled(_message.Message):
    __slots__ = ("request_id", "lines", "stacks")
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    LINES_FIELD_NUMBER: _ClassVar[int]
    STACKS_FIELD_NUMBER: _ClassVar[int]
    request_id: str
    lines: _containers.RepeatedCompositeFieldContainer[CodeLine]
    stacks: _containers.RepeatedCompositeFieldContainer[Stack]
    def __init__(self, request_id: _Optional[str] = ..., lines: _Optional[_Iterable[_Union[CodeLine, _Mapping]]] = ..., stacks: _Optional[_Iterable[_Union[Stack, _Mapping]]] = ...) -> None: ...

class CodeLine(_message.Message):
    __slots__ = ("function", "file", "line", "owner")
    FUNCTION_FIELD_NUMBER: _ClassVar[int]
    FILE_FIELD_NUMBER: _ClassVar[int]
    LINE_FIELD_NUMBER: _ClassVar[int]
    OWNER_FIELD_NUMBER: _ClassVar[int]
    function: str
    file: str
    line: int
    owner: CodeOwner
    def __init__(self, function: _Optional[str] = ..., file: _Optional[str] = ..., line: _Optional[int] = ..., owner: _Optional[_Union[CodeOwner, str]] = ...) -> None: ...

class Stack(_message.Message):
    __slots__ = ("vertex_id", "subtask_index", "thread", "lines", "wall_ms", "cpu_ms")
    VERTEX_ID_FIELD_NUMBER: _ClassVar[int]
    SUBTASK_INDEX_FIELD_NUMBER: _ClassVar[int]
    THREAD_FIELD_NUMBER: _ClassVar[int]
    LINES_FIELD_NUMBER: _ClassVar[int]
    WALL_MS_FIELD_NUMBER: _ClassVar[int]
    CPU_MS_FIELD_NUMBER: _ClassVar[int]
    vertex_id: str
    subtask_index: int
    thread: str
    lines: _containers.RepeatedScalarFieldContainer[int]
    wall_ms: float
    cpu_ms: float
    def __init__(self, vertex_id: _Optional[str] = ..., subtask_index: _Optional[int] = ..., thread: _Optional[str] = ..., lines: _Optional[_Iterable[int]] = ..., wall_ms: _Optional[float] = ..., cpu_ms: _Optional[float] = ...) -> None: ...

class CoordinatorsReady(_message.Message):
    __slots__ = ("outlive",)
    OUTLIVE_FIELD_NUMBER: _ClassVar[int]
    outlive: bool
    def __init__(self, outlive: bool = ...) -> None: ...

class CoordinatorSnapshot(_message.Message):
    __slots__ = ("checkpoint_id", "operator_id", "state")
    CHECKPOINT_ID_FIELD_NUMBER: _ClassVar[int]
    OPERATOR_ID_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    checkpoint_id: int
    operator_id: str
    state: bytes
    def __init__(self, checkpoint_id: _Optional[int] = ..., operator_id: _Optional[str] = ..., state: _Optional[bytes] = ...) -> None: ...

class Committed(_message.Message):
    __slots__ = ("checkpoint_id",)
    CHECKPOINT_ID_FIELD_NUMBER: _ClassVar[int]
    checkpoint_id: int
    def __init__(self, checkpoint_id: _Optional[int] = ...) -> None: ...

class SlotMetrics(_message.Message):
    __slots__ = ("tasks",)
    TASKS_FIELD_NUMBER: _ClassVar[int]
    tasks: _containers.RepeatedCompositeFieldContainer[TaskMetrics]
    def __init__(self, tasks: _Optional[_Iterable[_Union[TaskMetrics, _Mapping]]] = ...) -> None: ...

class CoordinatorFailed(_message.Message):
    __slots__ = ("operator_id", "reason")
    OPERATOR_ID_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    operator_id: str
    reason: Failure
    def __init__(self, operator_id: _Optional[str] = ..., reason: _Optional[_Union[Failure, _Mapping]] = ...) -> None: ...

class BlobChunk(_message.Message):
    __slots__ = ("data",)
    DATA_FIELD_NUMBER: _ClassVar[int]
    data: bytes
    def __init__(self, data: _Optional[bytes] = ...) -> None: ...

class Empty(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class RestAddress(_message.Message):
    __slots__ = ("url", "version")
    URL_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    url: str
    version: str
    def __init__(self, url: _Optional[str] = ..., version: _Optional[str] = ...) -> None: ...
