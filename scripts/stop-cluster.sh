#!/usr/bin/env bash
# Stops the cluster that start-cluster.sh started. Its jobs resume at the next start.
set -euo pipefail
. "$(dirname "$(readlink -f "${BASH_SOURCE[0]}")")/cluster.sh"
cluster stop "$@"
