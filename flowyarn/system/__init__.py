"""What a process gets from its machine and its user: clock, directories, streams, addresses."""
