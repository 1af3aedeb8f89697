"""The implementation of `flow` commands such as `run`, `apply`, `sql` and `debug`."""
