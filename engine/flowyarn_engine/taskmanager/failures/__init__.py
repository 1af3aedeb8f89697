"""Failures in user code: error reports, captured calls and dead letters."""
