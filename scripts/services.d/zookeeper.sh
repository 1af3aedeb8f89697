# A single Apache ZooKeeper server. Sourced by scripts/services. Uses the ZooKeeper jars that Kafka
# depends on before version 4.0.
#
# ZOOKEEPER_HOST is the address to listen on (default: 127.0.0.1). Set it only inside a network
# namespace, because the server does not authenticate its clients.
KAFKA_VERSION=3.9.1
# shellcheck source=/dev/null
source "$scripts/services.d/kafka.sh"
has_login=""
port="${FLOW_SERVICES_PORT:-$(cat "$home/data/port" 2>/dev/null || echo 12181)}"
host="${ZOOKEEPER_HOST:-127.0.0.1}"

address() { echo "$host:$port"; }

prepare() {
    echo "$port" > "$home/data/port"
    cat > "$home/data/zoo.cfg" <<CFG
dataDir=$home/data
clientPortAddress=$host
clientPort=$port
tickTime=500
minSessionTimeout=1000
admin.enableServer=false
4lw.commands.whitelist=ruok
CFG
}

run() { exec "${java[@]}" org.apache.zookeeper.server.ZooKeeperServerMain "$home/data/zoo.cfg"; }

# An open port is not enough: clients that connect too early wait a long time for a response.
is_ready() {
    { exec 8<>"/dev/tcp/$host/$port" && echo -n ruok >&8 && [ "$(timeout 5 cat <&8)" = imok ]; } 2>/dev/null
}
