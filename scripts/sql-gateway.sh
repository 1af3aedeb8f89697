#!/usr/bin/env bash
# Controls the SQL gateway: sql-gateway.sh (start|start-foreground|stop) [-D key=value ...]
# This is a wrapper around `flow sql-gateway`. Use --help for details.
set -euo pipefail
exec "$(dirname "$(readlink -f "${BASH_SOURCE[0]}")")/flow" sql-gateway "$@"
