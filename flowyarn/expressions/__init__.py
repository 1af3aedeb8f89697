"""Translation of Python functions into expressions for vectorized evaluation."""
