"""`flow rehearse`: compares the output of a job's old and new versions in dry runs.

Each version runs with its sinks disabled.
"""
