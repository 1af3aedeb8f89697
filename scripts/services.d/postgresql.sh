# PostgreSQL. Sourced by scripts/services. The user flow owns the database flow, may follow its log and
# make other users; he is no superuser.
user=postgres
has_login=1
port="${FLOW_SERVICES_PORT:-$(cat "$home/data/port" 2>/dev/null || echo 15432)}"
stop_signal=INT  # does not wait for clients to go

address() { echo "jdbc:postgresql://127.0.0.1:$port/flow"; }

# Debian keeps the programs off the PATH.
bin() { ls -d /usr/lib/postgresql/*/bin 2>/dev/null | sort -V | tail -n 1; }

install() { [ -n "$(bin)" ] || apt postgresql; }

prepare() {
    local db="$home/data/db"
    echo "$port" > "$home/data/port"
    mkdir "$db"
    # (The superuser has no password: there is no way to log in as him.)
    "$(bin)/initdb" -D "$db" -U postgres -A scram-sha-256 --pwfile=<(head -c 32 /dev/urandom | base64) \
        -E UTF8 --locale=C.UTF-8 --no-sync
    "$(bin)/postgres" --single -D "$db" postgres <<SQL
CREATE ROLE flow LOGIN REPLICATION CREATEROLE PASSWORD '$password'
CREATE DATABASE flow OWNER flow
SQL
}

run() {
    local db="$home/data/db"
    # The children of a server that was killed hold its memory for another moment.
    while [[ "$(readlink /proc/[0-9]*/cwd)" == *"$db"* ]]; do sleep 0.1; done
    rm -f "$db/postmaster.pid"  # it counts a process that nobody has reaped as alive
    # By default PostgreSQL has no prepared transactions, which a sink needs to write exactly once,
    # and no log from which changes can be read. With mmap, a killed server leaves no files in /dev/shm.
    exec "$(bin)/postgres" -D "$db" -p "$port" -c listen_addresses=127.0.0.1 \
        -c unix_socket_directories= -c shared_buffers=32MB -c max_prepared_transactions=64 \
        -c dynamic_shared_memory_type=mmap -c wal_level=logical \
        -c fsync=off  # survives its own end, but not the machine's
}

is_ready() { grep -q "database system is ready to accept connections" "$home/log"; }
