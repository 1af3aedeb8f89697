"""Elasticsearch connector. It uses HTTP directly and requires no additional packages."""
