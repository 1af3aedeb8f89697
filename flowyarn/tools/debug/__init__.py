"""`flow debug`: reruns a job's user function in a local process.

The input is either a failed call (the recorded arguments of a user function that raised) or a
record that the user supplies.
"""
