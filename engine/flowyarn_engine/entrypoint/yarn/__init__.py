"""Entry points of the ApplicationMaster and TaskManager containers on YARN."""
