"""Public import path for the OpenSearch sink in `flowyarn.connectors.opensearch.sink`."""

from flowyarn.connectors.opensearch.sink import (
    DeleteRequest,
    FailedRequest,
    FlushBackoffType,
    IndexRequest,
    OpensearchEmitter,
    OpensearchSinkBuilder,
    UpdateRequest,
)

__all__ = [
    "DeleteRequest",
    "FailedRequest",
    "FlushBackoffType",
    "IndexRequest",
    "OpensearchEmitter",
    "OpensearchSinkBuilder",
    "UpdateRequest",
]
