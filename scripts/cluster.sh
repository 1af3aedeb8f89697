# Sourced by start-cluster.sh, stop-cluster.sh, jobmanager.sh and taskmanager.sh, which are wrappers
# around `flow cluster`. For the file locations, see flowyarn/deployment/standalone.py.

# --help prints the header comment of the calling script.
case "${1:-}" in -h | --help) sed -n '2,/^[^#]/{/^#/s/^# \{0,1\}//p}' "$0"; exit ;; esac

cluster() { exec "$(dirname "$(readlink -f "${BASH_SOURCE[0]}")")/flow" cluster "$@"; }
