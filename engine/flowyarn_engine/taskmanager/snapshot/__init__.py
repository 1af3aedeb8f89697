"""Writing and restoring a task's state snapshots."""
