"""`flow apply`: reconciles a cluster with the jobs declared in a directory.

`manifest` reads the directory, `discovery` finds its jobs on the cluster, and `versions` detects
changed jobs. `plan` decides on the changes without side effects, and `upgrades` executes them.
"""
