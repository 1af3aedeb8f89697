"""Document sinks for Elasticsearch and OpenSearch, built with `Elasticsearch7SinkBuilder`.

No additional packages are required.
"""

from flowyarn.connectors.elasticsearch.requests import (
    DeleteRequest,
    ElasticsearchEmitter,
    IndexRequest,
    UpdateRequest,
)
from flowyarn.connectors.elasticsearch.sink import (
    Elasticsearch6SinkBuilder,
    Elasticsearch7SinkBuilder,
    ElasticsearchSink,
    ElasticsearchSinkBuilderBase,
    FlushBackoffType,
)
from flowyarn.connectors.elasticsearch.writer import FailedRequest
from flowyarn.io.base import DeliveryGuarantee

__all__ = [
    "DeleteRequest",
    "DeliveryGuarantee",
    "Elasticsearch6SinkBuilder",
    "Elasticsearch7SinkBuilder",
    "ElasticsearchEmitter",
    "ElasticsearchSink",
    "ElasticsearchSinkBuilderBase",
    "FailedRequest",
    "FlushBackoffType",
    "IndexRequest",
    "UpdateRequest",
]
