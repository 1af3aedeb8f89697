"""Packs the client's Python environment and uploads it to the cluster's file system."""

from flowyarn.deployment.yarn.environment.shipping import ShippedEnvironment, ship_environment

__all__ = ["ShippedEnvironment", "ship_environment"]
