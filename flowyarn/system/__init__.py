"""Access to the process environment: clocks, directories, streams and addresses."""
