"""Drivers that provision TaskManagers for the ResourceManager."""
