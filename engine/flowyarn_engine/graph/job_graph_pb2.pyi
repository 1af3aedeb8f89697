from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class Partitioner(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    FORWARD: _ClassVar[Partitioner]
    REBALANCE: _ClassVar[Partitioner]
    RESCALE: _ClassVar[Partitioner]
    SHUFFLE: _ClassVar[Partitioner]
    BROADCAST: _ClassVar[Partitioner]
    HASH: _ClassVar[Partitioner]
    GLOBAL: _ClassVar[Partitioner]
    CUSTOM: _ClassVar[Partitioner]

class ChangedFilters(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    ON_INSERT_ONLY_INPUT: _ClassVar[ChangedFilters]
    ON_ANY_INPUT: _ClassVar[ChangedFilters]
    ON_NO_INPUT: _ClassVar[ChangedFilters]
FORWARD: Partitioner
REBALANCE: Partitioner
RESCALE: Partitioner
SHUFFLE: Partitioner
BROADCAST: Partitioner
HASH: Partitioner
GLOBAL: Partitioner
CUSTOM: Partitioner
ON_INSERT_ONLY_INPUT: ChangedFilters
ON_ANY_INPUT: ChangedFilters
ON_NO_INPUT: ChangedFilters

class OperatorDescriptor(_message.Message):
    __slots__ = ("id", "uid", "name", "kind", "blob", "parent", "parent_tag", "has_coordinator", "description", "identity", "writes_directly", "meaning_has_lambda", "filters_have_lambda")
    ID_FIELD_NUMBER: _ClassVar[int]
    UID_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    KIND_FIELD_NUMBER: _ClassVar[int]
    BLOB_FIELD_NUMBER: _ClassVar[int]
    PARENT_FIELD_NUMBER: _ClassVar[int]
    PARENT_TAG_FIELD_NUMBER: _ClassVar[int]
    HAS_COORDINATOR_FIELD_NUMBER: _ClassVar[int]
    DESCRIPTION_FIELD_NUMBER: _ClassVar[int]
    IDENTITY_FIELD_NUMBER: _ClassVar[int]
    WRITES_DIRECTLY_FIELD_NUMBER: _ClassVar[int]
    MEANING_HAS_LAMBDA_FIELD_NUMBER: _ClassVar[int]
    FILTERS_HAVE_LAMBDA_FIELD_NUMBER: _ClassVar[int]
    id: str
    uid: str
    name: str
    kind: str
    blob: str
    parent: int
    parent_tag: str
    has_coordinator: bool
    description: str
    identity: StateIdentity
    writes_directly: bool
    meaning_has_lambda: bool
    filters_have_lambda: bool
    def __init__(self, id: _Optional[str] = ..., uid: _Optional[str] = ..., name: _Optional[str] = ..., kind: _Optional[str] = ..., blob: _Optional[str] = ..., parent: _Optional[int] = ..., parent_tag: _Optional[str] = ..., has_coordinator: bool = ..., description: _Optional[str] = ..., identity: _Optional[_Union[StateIdentity, _Mapping]] = ..., writes_directly: bool = ..., meaning_has_lambda: bool = ..., filters_have_lambda: bool = ...) -> None: ...

class StateIdentity(_message.Message):
    __slots__ = ("meaning", "label", "filters", "sinks", "outputs", "inputs", "is_sink", "left_filters", "right_filters", "has_paths", "paths", "results", "emits_updates", "needs_history", "is_transient")
    MEANING_FIELD_NUMBER: _ClassVar[int]
    LABEL_FIELD_NUMBER: _ClassVar[int]
    FILTERS_FIELD_NUMBER: _ClassVar[int]
    SINKS_FIELD_NUMBER: _ClassVar[int]
    OUTPUTS_FIELD_NUMBER: _ClassVar[int]
    INPUTS_FIELD_NUMBER: _ClassVar[int]
    IS_SINK_FIELD_NUMBER: _ClassVar[int]
    LEFT_FILTERS_FIELD_NUMBER: _ClassVar[int]
    RIGHT_FILTERS_FIELD_NUMBER: _ClassVar[int]
    HAS_PATHS_FIELD_NUMBER: _ClassVar[int]
    PATHS_FIELD_NUMBER: _ClassVar[int]
    RESULTS_FIELD_NUMBER: _ClassVar[int]
    EMITS_UPDATES_FIELD_NUMBER: _ClassVar[int]
    NEEDS_HISTORY_FIELD_NUMBER: _ClassVar[int]
    IS_TRANSIENT_FIELD_NUMBER: _ClassVar[int]
    meaning: str
    label: str
    filters: str
    sinks: _containers.RepeatedScalarFieldContainer[str]
    outputs: _containers.RepeatedScalarFieldContainer[str]
    inputs: _containers.RepeatedCompositeFieldContainer[StateInput]
    is_sink: bool
    left_filters: _containers.RepeatedScalarFieldContainer[str]
    right_filters: _containers.RepeatedScalarFieldContainer[str]
    has_paths: bool
    paths: _containers.RepeatedCompositeFieldContainer[FilterPath]
    results: _containers.RepeatedCompositeFieldContainer[QueryResult]
    emits_updates: bool
    needs_history: bool
    is_transient: bool
    def __init__(self, meaning: _Optional[str] = ..., label: _Optional[str] = ..., filters: _Optional[str] = ..., sinks: _Optional[_Iterable[str]] = ..., outputs: _Optional[_Iterable[str]] = ..., inputs: _Optional[_Iterable[_Union[StateInput, _Mapping]]] = ..., is_sink: bool = ..., left_filters: _Optional[_Iterable[str]] = ..., right_filters: _Optional[_Iterable[str]] = ..., has_paths: bool = ..., paths: _Optional[_Iterable[_Union[FilterPath, _Mapping]]] = ..., results: _Optional[_Iterable[_Union[QueryResult, _Mapping]]] = ..., emits_updates: bool = ..., needs_history: bool = ..., is_transient: bool = ...) -> None: ...

class FilterPath(_message.Message):
    __slots__ = ("origin", "filters", "is_updating")
    ORIGIN_FIELD_NUMBER: _ClassVar[int]
    FILTERS_FIELD_NUMBER: _ClassVar[int]
    IS_UPDATING_FIELD_NUMBER: _ClassVar[int]
    origin: str
    filters: str
    is_updating: bool
    def __init__(self, origin: _Optional[str] = ..., filters: _Optional[str] = ..., is_updating: bool = ...) -> None: ...

class QueryResult(_message.Message):
    __slots__ = ("query", "sink", "paths")
    QUERY_FIELD_NUMBER: _ClassVar[int]
    SINK_FIELD_NUMBER: _ClassVar[int]
    PATHS_FIELD_NUMBER: _ClassVar[int]
    query: str
    sink: str
    paths: _containers.RepeatedCompositeFieldContainer[FilterPath]
    def __init__(self, query: _Optional[str] = ..., sink: _Optional[str] = ..., paths: _Optional[_Iterable[_Union[FilterPath, _Mapping]]] = ...) -> None: ...

class StateInput(_message.Message):
    __slots__ = ("index", "operator_id")
    INDEX_FIELD_NUMBER: _ClassVar[int]
    OPERATOR_ID_FIELD_NUMBER: _ClassVar[int]
    index: int
    operator_id: str
    def __init__(self, index: _Optional[int] = ..., operator_id: _Optional[str] = ...) -> None: ...

class JobVertex(_message.Message):
    __slots__ = ("id", "name", "operators", "parallelism", "max_parallelism", "slot_sharing_group", "is_source", "is_sink", "pipeline", "parallelism_set", "max_parallelism_set", "input_bytes", "uses_wakeup_queue")
    ID_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    OPERATORS_FIELD_NUMBER: _ClassVar[int]
    PARALLELISM_FIELD_NUMBER: _ClassVar[int]
    MAX_PARALLELISM_FIELD_NUMBER: _ClassVar[int]
    SLOT_SHARING_GROUP_FIELD_NUMBER: _ClassVar[int]
    IS_SOURCE_FIELD_NUMBER: _ClassVar[int]
    IS_SINK_FIELD_NUMBER: _ClassVar[int]
    PIPELINE_FIELD_NUMBER: _ClassVar[int]
    PARALLELISM_SET_FIELD_NUMBER: _ClassVar[int]
    MAX_PARALLELISM_SET_FIELD_NUMBER: _ClassVar[int]
    INPUT_BYTES_FIELD_NUMBER: _ClassVar[int]
    USES_WAKEUP_QUEUE_FIELD_NUMBER: _ClassVar[int]
    id: str
    name: str
    operators: _containers.RepeatedCompositeFieldContainer[OperatorDescriptor]
    parallelism: int
    max_parallelism: int
    slot_sharing_group: str
    is_source: bool
    is_sink: bool
    pipeline: int
    parallelism_set: bool
    max_parallelism_set: bool
    input_bytes: int
    uses_wakeup_queue: bool
    def __init__(self, id: _Optional[str] = ..., name: _Optional[str] = ..., operators: _Optional[_Iterable[_Union[OperatorDescriptor, _Mapping]]] = ..., parallelism: _Optional[int] = ..., max_parallelism: _Optional[int] = ..., slot_sharing_group: _Optional[str] = ..., is_source: bool = ..., is_sink: bool = ..., pipeline: _Optional[int] = ..., parallelism_set: bool = ..., max_parallelism_set: bool = ..., input_bytes: _Optional[int] = ..., uses_wakeup_queue: bool = ...) -> None: ...

class JobEdge(_message.Message):
    __slots__ = ("index", "source", "source_operator", "source_tag", "target", "target_input", "partitioner", "partitioner_blob", "type_blob", "buffer_timeout_ms", "blocking")
    INDEX_FIELD_NUMBER: _ClassVar[int]
    SOURCE_FIELD_NUMBER: _ClassVar[int]
    SOURCE_OPERATOR_FIELD_NUMBER: _ClassVar[int]
    SOURCE_TAG_FIELD_NUMBER: _ClassVar[int]
    TARGET_FIELD_NUMBER: _ClassVar[int]
    TARGET_INPUT_FIELD_NUMBER: _ClassVar[int]
    PARTITIONER_FIELD_NUMBER: _ClassVar[int]
    PARTITIONER_BLOB_FIELD_NUMBER: _ClassVar[int]
    TYPE_BLOB_FIELD_NUMBER: _ClassVar[int]
    BUFFER_TIMEOUT_MS_FIELD_NUMBER: _ClassVar[int]
    BLOCKING_FIELD_NUMBER: _ClassVar[int]
    index: int
    source: str
    source_operator: int
    source_tag: str
    target: str
    target_input: int
    partitioner: Partitioner
    partitioner_blob: str
    type_blob: str
    buffer_timeout_ms: int
    blocking: bool
    def __init__(self, index: _Optional[int] = ..., source: _Optional[str] = ..., source_operator: _Optional[int] = ..., source_tag: _Optional[str] = ..., target: _Optional[str] = ..., target_input: _Optional[int] = ..., partitioner: _Optional[_Union[Partitioner, str]] = ..., partitioner_blob: _Optional[str] = ..., type_blob: _Optional[str] = ..., buffer_timeout_ms: _Optional[int] = ..., blocking: bool = ...) -> None: ...

class CachedFile(_message.Message):
    __slots__ = ("name", "path", "blob", "executable")
    NAME_FIELD_NUMBER: _ClassVar[int]
    PATH_FIELD_NUMBER: _ClassVar[int]
    BLOB_FIELD_NUMBER: _ClassVar[int]
    EXECUTABLE_FIELD_NUMBER: _ClassVar[int]
    name: str
    path: str
    blob: str
    executable: bool
    def __init__(self, name: _Optional[str] = ..., path: _Optional[str] = ..., blob: _Optional[str] = ..., executable: bool = ...) -> None: ...

class Environment(_message.Message):
    __slots__ = ("digest", "python_files", "archives", "requirements", "python_executable", "local_paths", "working_directory", "stored", "settings", "classes", "program", "python_version", "packages_directory", "archives_directory", "variables")
    class StoredEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: str
        def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...
    class ClassesEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: str
        def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...
    DIGEST_FIELD_NUMBER: _ClassVar[int]
    PYTHON_FILES_FIELD_NUMBER: _ClassVar[int]
    ARCHIVES_FIELD_NUMBER: _ClassVar[int]
    REQUIREMENTS_FIELD_NUMBER: _ClassVar[int]
    PYTHON_EXECUTABLE_FIELD_NUMBER: _ClassVar[int]
    LOCAL_PATHS_FIELD_NUMBER: _ClassVar[int]
    WORKING_DIRECTORY_FIELD_NUMBER: _ClassVar[int]
    STORED_FIELD_NUMBER: _ClassVar[int]
    SETTINGS_FIELD_NUMBER: _ClassVar[int]
    CLASSES_FIELD_NUMBER: _ClassVar[int]
    PROGRAM_FIELD_NUMBER: _ClassVar[int]
    PYTHON_VERSION_FIELD_NUMBER: _ClassVar[int]
    PACKAGES_DIRECTORY_FIELD_NUMBER: _ClassVar[int]
    ARCHIVES_DIRECTORY_FIELD_NUMBER: _ClassVar[int]
    VARIABLES_FIELD_NUMBER: _ClassVar[int]
    digest: str
    python_files: _containers.RepeatedScalarFieldContainer[str]
    archives: _containers.RepeatedScalarFieldContainer[str]
    requirements: str
    python_executable: str
    local_paths: _containers.RepeatedScalarFieldContainer[str]
    working_directory: str
    stored: _containers.ScalarMap[str, str]
    settings: str
    classes: _containers.ScalarMap[str, str]
    program: str
    python_version: str
    packages_directory: str
    archives_directory: str
    variables: bytes
    def __init__(self, digest: _Optional[str] = ..., python_files: _Optional[_Iterable[str]] = ..., archives: _Optional[_Iterable[str]] = ..., requirements: _Optional[str] = ..., python_executable: _Optional[str] = ..., local_paths: _Optional[_Iterable[str]] = ..., working_directory: _Optional[str] = ..., stored: _Optional[_Mapping[str, str]] = ..., settings: _Optional[str] = ..., classes: _Optional[_Mapping[str, str]] = ..., program: _Optional[str] = ..., python_version: _Optional[str] = ..., packages_directory: _Optional[str] = ..., archives_directory: _Optional[str] = ..., variables: _Optional[bytes] = ...) -> None: ...

class JobGraph(_message.Message):
    __slots__ = ("format_version", "job_id", "name", "vertices", "edges", "batch", "configuration", "environment", "cached_files", "plan_json", "blobs", "owner", "savepoint_path", "allow_non_restored_state", "cancel_on_client_exit", "changed_filters", "allow_unmatched_retractions", "coordinator_libraries_mib", "auto_parallelism", "pipelined_reason", "shuffle_directory", "assume_unchanged_queries", "lambda_queries")
    class ConfigurationEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: str
        def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...
    FORMAT_VERSION_FIELD_NUMBER: _ClassVar[int]
    JOB_ID_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    VERTICES_FIELD_NUMBER: _ClassVar[int]
    EDGES_FIELD_NUMBER: _ClassVar[int]
    BATCH_FIELD_NUMBER: _ClassVar[int]
    CONFIGURATION_FIELD_NUMBER: _ClassVar[int]
    ENVIRONMENT_FIELD_NUMBER: _ClassVar[int]
    CACHED_FILES_FIELD_NUMBER: _ClassVar[int]
    PLAN_JSON_FIELD_NUMBER: _ClassVar[int]
    BLOBS_FIELD_NUMBER: _ClassVar[int]
    OWNER_FIELD_NUMBER: _ClassVar[int]
    SAVEPOINT_PATH_FIELD_NUMBER: _ClassVar[int]
    ALLOW_NON_RESTORED_STATE_FIELD_NUMBER: _ClassVar[int]
    CANCEL_ON_CLIENT_EXIT_FIELD_NUMBER: _ClassVar[int]
    CHANGED_FILTERS_FIELD_NUMBER: _ClassVar[int]
    ALLOW_UNMATCHED_RETRACTIONS_FIELD_NUMBER: _ClassVar[int]
    COORDINATOR_LIBRARIES_MIB_FIELD_NUMBER: _ClassVar[int]
    AUTO_PARALLELISM_FIELD_NUMBER: _ClassVar[int]
    PIPELINED_REASON_FIELD_NUMBER: _ClassVar[int]
    SHUFFLE_DIRECTORY_FIELD_NUMBER: _ClassVar[int]
    ASSUME_UNCHANGED_QUERIES_FIELD_NUMBER: _ClassVar[int]
    LAMBDA_QUERIES_FIELD_NUMBER: _ClassVar[int]
    format_version: int
    job_id: str
    name: str
    vertices: _containers.RepeatedCompositeFieldContainer[JobVertex]
    edges: _containers.RepeatedCompositeFieldContainer[JobEdge]
    batch: bool
    configuration: _containers.ScalarMap[str, str]
    environment: Environment
    cached_files: _containers.RepeatedCompositeFieldContainer[CachedFile]
    plan_json: str
    blobs: _containers.RepeatedScalarFieldContainer[str]
    owner: str
    savepoint_path: str
    allow_non_restored_state: bool
    cancel_on_client_exit: bool
    changed_filters: ChangedFilters
    allow_unmatched_retractions: bool
    coordinator_libraries_mib: int
    auto_parallelism: bool
    pipelined_reason: str
    shuffle_directory: str
    assume_unchanged_queries: bool
    lambda_queries: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, format_version: _Optional[int] = ..., job_id: _Optional[str] = ..., name: _Optional[str] = ..., vertices: _Optional[_Iterable[_Union[JobVertex, _Mapping]]] = ..., edges: _Optional[_Iterable[_Union[JobEdge, _Mapping]]] = ..., batch: bool = ..., configuration: _Optional[_Mapping[str, str]] = ..., environment: _Optional[_Union[Environment, _Mapping]] = ..., cached_files: _Optional[_Iterable[_Union[CachedFile, _Mapping]]] = ..., plan_json: _Optional[str] = ..., blobs: _Optional[_Iterable[str]] = ..., owner: _Optional[str] = ..., savepoint_path: _Optional[str] = ..., allow_non_restored_state: bool = ..., cancel_on_client_exit: bool = ..., changed_filters: _Optional[_Union[ChangedFilters, str]] = ..., allow_unmatched_retractions: bool = ..., coordinator_libraries_mib: _Optional[int] = ..., auto_parallelism: bool = ..., pipelined_reason: _Optional[str] = ..., shuffle_directory: _Optional[str] = ..., assume_unchanged_queries: bool = ..., lambda_queries: _Optional[_Iterable[str]] = ...) -> None: ...
