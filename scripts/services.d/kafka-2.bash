# Overrides of kafka.sh for Kafka 2.x, which needs ZooKeeper.
has_login=""

address() { echo "$host:$port"; }

zookeeper() { FLOW_SERVICES_DIR="$home" FLOW_SERVICES_PORT=$((port + 1)) "$scripts/services" "$@" zookeeper; }

before_start() {
    if pid >/dev/null; then return; fi
    if [ -n "$fresh" ]; then zookeeper stop; fi
    zookeeper start ${fresh:+--new}
} >/dev/null

after_stop() { zookeeper stop >/dev/null; }

prepare() {
    local listeners="PLAINTEXT://$host:$port" kerberos=""
    if [ -n "${KAFKA_KERBEROS:-}" ]; then
        listeners+=",SECURE://127.0.0.1:$((port + 2))"
        kerberos="$(kerberos_properties)"
    fi
    echo "$port" > "$home/data/port"
    cat > "$home/data/server.properties" <<PROPERTIES
broker.id=1
zookeeper.connect=127.0.0.1:$((port + 1))
listeners=$listeners
listener.security.protocol.map=PLAINTEXT:PLAINTEXT,SECURE:SASL_PLAINTEXT
$kerberos
log.dirs=$home/data/logs
auto.create.topics.enable=false
log.segment.bytes=16777216
log.cleaner.dedupe.buffer.size=16777216
offsets.topic.replication.factor=1
offsets.topic.num.partitions=4
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
transaction.state.log.num.partitions=4
PROPERTIES
}

is_ready() { grep -q "KafkaServer id=1] started" "$home/log"; }
