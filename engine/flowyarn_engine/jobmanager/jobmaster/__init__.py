"""The JobMaster, which schedules, checkpoints and recovers one job."""
