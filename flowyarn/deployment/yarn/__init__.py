"""Deployment, discovery and startup monitoring of clusters on Hadoop YARN."""
