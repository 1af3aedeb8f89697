"""The data plane, which transfers batches between slot processes."""
