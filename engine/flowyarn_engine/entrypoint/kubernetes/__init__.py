"""Entry points of the JobManager and TaskManager pods on Kubernetes."""
