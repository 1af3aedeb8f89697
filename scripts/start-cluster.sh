#!/usr/bin/env bash
# Starts a standalone cluster: one JobManager per host in conf/masters and one TaskManager per host
# in conf/workers (a host listed twice gets two). Arguments (-D key=value) are passed to every
# process. Multiple JobManagers require ZooKeeper for leader election (high-availability.type).
set -euo pipefail
. "$(dirname "$(readlink -f "${BASH_SOURCE[0]}")")/cluster.sh"
cluster start "$@"
