"""Operator coordinators, which run once per job alongside its tasks, and their runtime."""
