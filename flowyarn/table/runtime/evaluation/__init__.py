"""Evaluation of typed expressions, per row with generated Python or vectorized with Arrow."""
