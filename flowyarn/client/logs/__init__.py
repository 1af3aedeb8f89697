"""Fetching, parsing, merging and following the logs of a cluster's processes."""
