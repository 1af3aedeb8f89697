"""A directory of jobs becomes what a cluster runs: `flow apply`.

`manifest` reads the directory, `found_jobs` what the cluster runs of it, `versions` says whether a
job is another one than before, and `changes` decides what is to be done (pure);
`deployment.upgrades` does it.
"""
