#!/usr/bin/env bash
# Runs `yarn-session` from a checkout. Creates the virtual environment on first use.
set -euo pipefail
home="$(cd "$(dirname "$(readlink -f "${BASH_SOURCE[0]}")")/.." && pwd)"
"$home/scripts/install"
export FLOW_HOME="${FLOW_HOME:-$home}"
exec "$home/.venv/bin/yarn-session" "$@"
