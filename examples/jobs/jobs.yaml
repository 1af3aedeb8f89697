# The jobs of a shop. `flow apply examples/jobs` deploys them and updates any that have changed.
name: shop
configuration: # applies to all jobs
  execution.checkpointing.interval: 5s
  execution.checkpointing.dir: file:///tmp/shop/checkpoints
  execution.checkpointing.savepoint-dir: file:///tmp/shop/savepoints
jobs:
  visits:
    program: visits.py
    args: [--per-second, 50]
    parallelism: 2
  orders:
    program: visits.py
    args: [--per-second, 5, --page, /order]
  revenue: revenue.sql
