"""Read-only views of running jobs, and the archive of completed jobs."""
