"""OpenSearch sink. Reuses the Elasticsearch sink, because the protocol is the same."""

from flowyarn.connectors.elasticsearch.requests import (
    DeleteRequest,
    ElasticsearchEmitter,
    IndexRequest,
    UpdateRequest,
)
from flowyarn.connectors.elasticsearch.sink import (
    ElasticsearchSinkBuilderBase,
    FlushBackoffType,
)
from flowyarn.connectors.elasticsearch.writer import FailedRequest

__all__ = [
    "DeleteRequest",
    "FailedRequest",
    "FlushBackoffType",
    "IndexRequest",
    "OpensearchEmitter",
    "OpensearchSinkBuilder",
    "UpdateRequest",
]

OpensearchEmitter = ElasticsearchEmitter


class OpensearchSinkBuilder(ElasticsearchSinkBuilderBase):
    """Builder for a sink that writes to OpenSearch.

    The hosts and an emitter are required. See `ElasticsearchSinkBuilderBase` for all options.

    Example:
        >>> from flowyarn.datastream.connectors.opensearch import (
        ...     OpensearchEmitter,
        ...     OpensearchSinkBuilder,
        ... )
        >>> sink = (
        ...     OpensearchSinkBuilder()
        ...     .set_hosts("localhost:9200")
        ...     .set_emitter(OpensearchEmitter.static_index("orders", "id"))
        ...     .build()
        ... )
    """

    _product = "OpenSearch"
