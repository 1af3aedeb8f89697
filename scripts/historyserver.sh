#!/usr/bin/env bash
# Controls the history server: historyserver.sh (start|start-foreground|stop) [-D key=value ...]
# This is a wrapper around `flow history-server`. Use --help for details.
set -euo pipefail
exec "$(dirname "$(readlink -f "${BASH_SOURCE[0]}")")/flow" history-server "$@"
