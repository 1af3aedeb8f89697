"""The ResourceManager, which allocates slots and starts and stops TaskManagers."""
