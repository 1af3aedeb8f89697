"""The JobManager's persistent data: jobs, BLOBs, checkpoints and failed calls.

A failed call is the recorded arguments of a user function that raised an exception.
"""
