"""The optional compiled extension and its loader."""
