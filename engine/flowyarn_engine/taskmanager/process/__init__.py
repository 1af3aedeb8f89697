"""Slot processes: their start, Python environment and memory."""
