"""The optional compiled extensions and their loader."""
