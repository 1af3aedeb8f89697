from flowyarn_engine.graph import job_graph_pb2 as _job_graph_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class Distribution(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    DISTRIBUTION_UNSPECIFIED: _ClassVar[Distribution]
    KEYED: _ClassVar[Distribution]
    LIST: _ClassVar[Distribution]
    UNION: _ClassVar[Distribution]
    BROADCAST: _ClassVar[Distribution]
DISTRIBUTION_UNSPECIFIED: Distribution
KEYED: Distribution
LIST: Distribution
UNION: Distribution
BROADCAST: Distribution

class CheckpointMetadata(_message.Message):
    __slots__ = ("flowyarn_version", "python_version", "job_id", "job_name", "checkpoint_id", "timestamp_ms", "savepoint", "operators")
    FLOWYARN_VERSION_FIELD_NUMBER: _ClassVar[int]
    PYTHON_VERSION_FIELD_NUMBER: _ClassVar[int]
    JOB_ID_FIELD_NUMBER: _ClassVar[int]
    JOB_NAME_FIELD_NUMBER: _ClassVar[int]
    CHECKPOINT_ID_FIELD_NUMBER: _ClassVar[int]
    TIMESTAMP_MS_FIELD_NUMBER: _ClassVar[int]
    SAVEPOINT_FIELD_NUMBER: _ClassVar[int]
    OPERATORS_FIELD_NUMBER: _ClassVar[int]
    flowyarn_version: str
    python_version: str
    job_id: str
    job_name: str
    checkpoint_id: int
    timestamp_ms: int
    savepoint: bool
    operators: _containers.RepeatedCompositeFieldContainer[OperatorMetadata]
    def __init__(self, flowyarn_version: _Optional[str] = ..., python_version: _Optional[str] = ..., job_id: _Optional[str] = ..., job_name: _Optional[str] = ..., checkpoint_id: _Optional[int] = ..., timestamp_ms: _Optional[int] = ..., savepoint: bool = ..., operators: _Optional[_Iterable[_Union[OperatorMetadata, _Mapping]]] = ...) -> None: ...

class OperatorMetadata(_message.Message):
    __slots__ = ("id", "uid", "name", "kind", "place", "parallelism", "max_parallelism", "coordinator", "subtasks", "identity")
    ID_FIELD_NUMBER: _ClassVar[int]
    UID_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    KIND_FIELD_NUMBER: _ClassVar[int]
    PLACE_FIELD_NUMBER: _ClassVar[int]
    PARALLELISM_FIELD_NUMBER: _ClassVar[int]
    MAX_PARALLELISM_FIELD_NUMBER: _ClassVar[int]
    COORDINATOR_FIELD_NUMBER: _ClassVar[int]
    SUBTASKS_FIELD_NUMBER: _ClassVar[int]
    IDENTITY_FIELD_NUMBER: _ClassVar[int]
    id: str
    uid: str
    name: str
    kind: str
    place: int
    parallelism: int
    max_parallelism: int
    coordinator: bytes
    subtasks: _containers.RepeatedCompositeFieldContainer[SubtaskMetadata]
    identity: _job_graph_pb2.StateIdentity
    def __init__(self, id: _Optional[str] = ..., uid: _Optional[str] = ..., name: _Optional[str] = ..., kind: _Optional[str] = ..., place: _Optional[int] = ..., parallelism: _Optional[int] = ..., max_parallelism: _Optional[int] = ..., coordinator: _Optional[bytes] = ..., subtasks: _Optional[_Iterable[_Union[SubtaskMetadata, _Mapping]]] = ..., identity: _Optional[_Union[_job_graph_pb2.StateIdentity, _Mapping]] = ...) -> None: ...

class SubtaskMetadata(_message.Message):
    __slots__ = ("ended", "watermark", "sections", "committables")
    ENDED_FIELD_NUMBER: _ClassVar[int]
    WATERMARK_FIELD_NUMBER: _ClassVar[int]
    SECTIONS_FIELD_NUMBER: _ClassVar[int]
    COMMITTABLES_FIELD_NUMBER: _ClassVar[int]
    ended: bool
    watermark: int
    sections: _containers.RepeatedCompositeFieldContainer[StateSection]
    committables: _containers.RepeatedScalarFieldContainer[bytes]
    def __init__(self, ended: bool = ..., watermark: _Optional[int] = ..., sections: _Optional[_Iterable[_Union[StateSection, _Mapping]]] = ..., committables: _Optional[_Iterable[bytes]] = ...) -> None: ...

class StateSection(_message.Message):
    __slots__ = ("name", "distribution", "namespace", "first_key_group", "last_key_group", "entries", "file", "offset", "length", "inline", "content", "by_namespace", "with_ttl", "classes", "shared", "type", "key_type", "files", "file_bytes", "checksums")
    class ChecksumsEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: int
        def __init__(self, key: _Optional[str] = ..., value: _Optional[int] = ...) -> None: ...
    NAME_FIELD_NUMBER: _ClassVar[int]
    DISTRIBUTION_FIELD_NUMBER: _ClassVar[int]
    NAMESPACE_FIELD_NUMBER: _ClassVar[int]
    FIRST_KEY_GROUP_FIELD_NUMBER: _ClassVar[int]
    LAST_KEY_GROUP_FIELD_NUMBER: _ClassVar[int]
    ENTRIES_FIELD_NUMBER: _ClassVar[int]
    FILE_FIELD_NUMBER: _ClassVar[int]
    OFFSET_FIELD_NUMBER: _ClassVar[int]
    LENGTH_FIELD_NUMBER: _ClassVar[int]
    INLINE_FIELD_NUMBER: _ClassVar[int]
    CONTENT_FIELD_NUMBER: _ClassVar[int]
    BY_NAMESPACE_FIELD_NUMBER: _ClassVar[int]
    WITH_TTL_FIELD_NUMBER: _ClassVar[int]
    CLASSES_FIELD_NUMBER: _ClassVar[int]
    SHARED_FIELD_NUMBER: _ClassVar[int]
    TYPE_FIELD_NUMBER: _ClassVar[int]
    KEY_TYPE_FIELD_NUMBER: _ClassVar[int]
    FILES_FIELD_NUMBER: _ClassVar[int]
    FILE_BYTES_FIELD_NUMBER: _ClassVar[int]
    CHECKSUMS_FIELD_NUMBER: _ClassVar[int]
    name: str
    distribution: Distribution
    namespace: int
    first_key_group: int
    last_key_group: int
    entries: int
    file: str
    offset: int
    length: int
    inline: bytes
    content: str
    by_namespace: bool
    with_ttl: bool
    classes: _containers.RepeatedScalarFieldContainer[str]
    shared: _containers.RepeatedScalarFieldContainer[str]
    type: str
    key_type: str
    files: _containers.RepeatedScalarFieldContainer[str]
    file_bytes: int
    checksums: _containers.ScalarMap[str, int]
    def __init__(self, name: _Optional[str] = ..., distribution: _Optional[_Union[Distribution, str]] = ..., namespace: _Optional[int] = ..., first_key_group: _Optional[int] = ..., last_key_group: _Optional[int] = ..., entries: _Optional[int] = ..., file: _Optional[str] = ..., offset: _Optional[int] = ..., length: _Optional[int] = ..., inline: _Optional[bytes] = ..., content: _Optional[str] = ..., by_namespace: bool = ..., with_ttl: bool = ..., classes: _Optional[_Iterable[str]] = ..., shared: _Optional[_Iterable[str]] = ..., type: _Optional[str] = ..., key_type: _Optional[str] = ..., files: _Optional[_Iterable[str]] = ..., file_bytes: _Optional[int] = ..., checksums: _Optional[_Mapping[str, int]] = ...) -> None: ...
