"""The source and sink interfaces, the built-in sources and sinks, and file access."""
