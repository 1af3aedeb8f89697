"""Name resolution and type checking: turns a syntax tree into a logical plan."""
