"""`flow apply`: starts, upgrades and stops a cluster's jobs to match a `jobs.yaml` file.

The `manifest` module reads that file. `discovery` finds the declared jobs on the cluster, and
`versions` detects which of them have changed. `plan` decides on the changes without side effects,
and `upgrades` executes them.
"""
