"""Slot processes: startup, Python environment and memory."""
