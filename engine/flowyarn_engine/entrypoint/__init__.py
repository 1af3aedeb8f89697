"""Entry points of the cluster processes, and the embedded cluster."""
