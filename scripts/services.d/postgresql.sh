# PostgreSQL. Sourced by scripts/services. The user `flow` owns the database `flow` and can use
# replication and create roles and databases, but is not a superuser.
#
# POSTGRESQL_HOST is the address to listen on (default: 127.0.0.1). Set it only inside a network
# namespace.
user=postgres
host="${POSTGRESQL_HOST:-127.0.0.1}"
has_login=1
port="${FLOW_SERVICES_PORT:-$(cat "$home/data/port" 2>/dev/null || echo 15432)}"
stop_signal=INT  # fast shutdown: does not wait for clients to disconnect

address() { echo "jdbc:postgresql://$host:$port/flow"; }

# Debian does not put the server binaries on the PATH.
bin() { ls -d /usr/lib/postgresql/*/bin 2>/dev/null | sort -V | tail -n 1; }

install() { [ -n "$(bin)" ] || apt postgresql; }

prepare() {
    local db="$home/data/db"
    echo "$port" > "$home/data/port"
    mkdir "$db"
    # The superuser's password is random and discarded, so that account cannot be used to log in.
    "$(bin)/initdb" -D "$db" -U postgres -A scram-sha-256 --pwfile=<(head -c 32 /dev/urandom | base64) \
        -E UTF8 --locale=C.UTF-8 --no-sync
    echo "host flow flow $host/24 scram-sha-256" >> "$db/pg_hba.conf"
    "$(bin)/postgres" --single -D "$db" postgres <<SQL
CREATE ROLE flow LOGIN REPLICATION CREATEROLE CREATEDB PASSWORD '$password'
CREATE DATABASE flow OWNER flow
SQL
}

run() {
    local db="$home/data/db"
    # The child processes of a killed server briefly keep its shared memory attached.
    while [[ "$(readlink /proc/[0-9]*/cwd)" == *"$db"* ]]; do sleep 0.1; done
    rm -f "$db/postmaster.pid"  # PostgreSQL treats a zombie process as still running
    # Enable prepared transactions for exactly-once sinks, and logical WAL for change data capture.
    # Both are off by default. With mmap, a killed server leaves no files in /dev/shm.
    exec "$(bin)/postgres" -D "$db" -p "$port" -c listen_addresses="$host" \
        -c unix_socket_directories= -c shared_buffers=32MB -c max_prepared_transactions=64 \
        -c dynamic_shared_memory_type=mmap -c wal_level=logical \
        -c fsync=off  # commits survive a server crash, but not an OS crash
}

is_ready() { grep -q "database system is ready to accept connections" "$home/log"; }
