"""Read-only status snapshots of running jobs, and the archive of completed jobs."""
