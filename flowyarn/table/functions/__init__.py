"""Registry of Flink's built-in functions and operators, with signatures and implementations.

Each built-in is a Python function that is declared together with its argument types. It receives
NULL arguments only if it is declared with `strict=False`. Frequently used operators also provide
Python source for code generation.
"""
