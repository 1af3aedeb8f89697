"""The registry of user-defined metrics."""
