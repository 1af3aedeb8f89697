"""Handling of failures in user code: error reports, call capture and dead letters.

Call capture records the arguments of a user function that raised, so that the call can be replayed.
"""
