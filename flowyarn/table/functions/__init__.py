"""Registry of Flink's built-in functions and operators, with signatures and implementations.

Each built-in is a Python function of non-NULL values, declared together with its argument types.
Frequently used operators also provide Python source for code generation.
"""
