"""Configuration options, configuration file loading and validation."""
