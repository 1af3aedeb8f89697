#!/usr/bin/env bash
# Starts or stops a standalone JobManager:
#   jobmanager.sh (start|start-foreground|stop|stop-all) [-D key=value ...]
set -euo pipefail
. "$(dirname "$(readlink -f "${BASH_SOURCE[0]}")")/cluster.sh"
cluster jobmanager "$@"
