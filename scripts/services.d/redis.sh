# Redis. Sourced by scripts/services.
#
# Listens in plaintext and with TLS (port + 1, certificate in data/ca.pem). The default user is the
# administrator, and the user `flow` can access all data. Both users have the same password.
user=redis
has_login=1
port="${FLOW_SERVICES_PORT:-$(cat "$home/data/port" 2>/dev/null || echo 16379)}"

address() { echo "127.0.0.1:$port (with TLS: 127.0.0.1:$((port + 1)))"; }

install() { need redis-server redis-server; }

prepare() {
    local data="$home/data"
    echo "$port" > "$data/port"
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -days 3650 \
        -subj /CN=localhost -addext "subjectAltName=DNS:localhost,IP:127.0.0.1" \
        -keyout "$data/key.pem" -out "$data/ca.pem"
    cat > "$data/redis.conf" <<CONF
bind 127.0.0.1
port $port
tls-port $((port + 1))
tls-cert-file $data/ca.pem
tls-key-file $data/key.pem
tls-auth-clients no
user default on >$password ~* &* +@all
user flow on >$password ~* &* +@all -@admin
dir $data
save ""
# Acknowledged writes survive a server crash, but not an OS crash.
appendonly yes
# During a background fsync, Redis would acknowledge a write before appending it to the file.
appendfsync no
# Keep the original command line, which scripts/services uses to identify the process.
set-proc-title no
CONF
}

run() { exec redis-server "$home/data/redis.conf"; }

is_ready() {
    local reply
    { exec 3<>"/dev/tcp/127.0.0.1/$port"; } 2>/dev/null || return 1
    printf 'AUTH %s\r\nPING\r\n' "$password" >&3
    { read -r _ && read -r reply; } <&3
    exec 3>&-
    [ "$reply" = $'+PONG\r' ]
}
