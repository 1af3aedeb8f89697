"""Buffering and delivery of the results that clients collect from jobs."""
