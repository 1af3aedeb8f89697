"""Logs, standard output, thread dumps and profiles of tasks."""
