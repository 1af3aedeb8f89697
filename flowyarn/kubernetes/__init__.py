"""The Kubernetes API client and helpers for interpreting pod status."""
