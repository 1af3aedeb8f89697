"""OpenSearch connector for the DataStream API.

The Table API connector for OpenSearch is in the Elasticsearch package, because both products use
the same protocol.
"""
