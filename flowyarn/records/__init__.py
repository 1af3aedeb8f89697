"""Records and record batches, and their Python, Arrow and string representations."""
