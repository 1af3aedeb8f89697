"""Client code that builds jobs, submits them to a cluster and controls running jobs."""
