"""Cluster deployment on Kubernetes."""
