"""The JobManager's persistent data: jobs, BLOBs, checkpoints and failed calls."""
