"""Rules that rewrite a bound plan into an equivalent plan before its translation."""
