"""Scaling policies: the autoscaler and reactive mode."""
