"""`flow debug`: replays a failed call or a record in a local process."""
