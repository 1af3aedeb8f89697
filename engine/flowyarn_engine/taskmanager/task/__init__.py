"""Task execution: the event loop that feeds one operator chain."""
