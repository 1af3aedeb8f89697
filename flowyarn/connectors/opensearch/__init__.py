"""OpenSearch connector. The table connector is in the protocol-compatible Elasticsearch package."""
