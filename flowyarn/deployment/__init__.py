"""Job executors and cluster deployment."""
