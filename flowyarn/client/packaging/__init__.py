"""Packaging of a program's code, files and requirements for a cluster."""
