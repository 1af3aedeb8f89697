"""Code shared by the Delta and Iceberg lake table connectors."""
