"""Communication between the processes of a cluster."""
