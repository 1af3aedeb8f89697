"""The implementation of `flow apply`, `flow sql`, `flow debug` and `flow rehearse`."""
