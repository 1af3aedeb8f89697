# Apache Kafka as a single node that is both broker and controller. Sourced by scripts/services.
#
# There are two client listeners. On the plaintext listener, every local user can read, write and
# alter all topics without ACLs. The TLS listener (port + 2, certificate in data/ca.pem)
# authenticates the user `flow` with SASL PLAIN or SCRAM-SHA-512. To create ACLs, set a superuser:
# KAFKA_SUPERUSER=User:ANONYMOUS.
#
# KAFKA_CLUSTER="19092 19192 19292" lists the first port of each broker in a cluster. Start the
# brokers concurrently, each with its own FLOW_SERVICES_DIR. Topics then have three replicas.
#
# KAFKA_KERBEROS is the data directory of the running `kerberos` service. If it is set, the TLS
# listener also supports GSSAPI. KAFKA_REAUTH_MS limits the lifetime of its sessions.
#
# KAFKA_VERSION=2.x.y starts a single broker with its own ZooKeeper (port + 1) and no ACLs. Its second
# listener has no TLS and supports only GSSAPI.
#
# KAFKA_HOST is the address of the plaintext listener (default: 127.0.0.1). Set it only inside a
# network namespace, because that listener does not authenticate its clients.
has_login=1
KAFKA_VERSION="${KAFKA_VERSION:-3.9.1}"
lib="$programs/kafka-$KAFKA_VERSION"
port="${FLOW_SERVICES_PORT:-$(cat "$home/data/port" 2>/dev/null || echo 19092)}"
host="${KAFKA_HOST:-127.0.0.1}"
read -r -a brokers <<< "${KAFKA_CLUSTER:-$port}"

address() { echo "$host:$port; with TLS ($home/data/ca.pem) and SASL 127.0.0.1:$((port + 2))"; }

krb5=()
if [ -n "${KAFKA_KERBEROS:-}" ]; then krb5=("-Djava.security.krb5.conf=$KAFKA_KERBEROS/krb5.conf"); fi
java=(java "${krb5[@]}" -Xms128m -Xmx256m -XX:+UseSerialGC -XX:TieredStopAtLevel=1 -Xshare:auto -cp "$lib/*"
    -Dorg.slf4j.simpleLogger.showDateTime=true)

install() {
    need_java
    if [ -d "$lib" ]; then return; fi
    need mvn maven
    report "downloading Kafka $KAFKA_VERSION (once, 46 MB) ..."
    cat > "$programs/kafka-pom.xml" <<POM
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>flowyarn</groupId><artifactId>kafka</artifactId><version>1</version><packaging>pom</packaging>
  <dependencies>
    <dependency>
      <groupId>org.apache.kafka</groupId><artifactId>kafka_2.13</artifactId>
      <version>$KAFKA_VERSION</version>
    </dependency>
    <dependency>
      <groupId>org.slf4j</groupId><artifactId>slf4j-simple</artifactId><version>1.7.36</version>
    </dependency>
  </dependencies>
</project>
POM
    rm -rf "$lib.part"
    mvn -q -B -Dstyle.color=never -f "$programs/kafka-pom.xml" dependency:copy-dependencies -DincludeScope=runtime \
        -DoutputDirectory="$lib.part" || fail "Maven could not download Kafka"
    mv "$lib.part" "$lib"
}

kerberos_properties() {
    echo "sasl.kerberos.service.name=kafka
connections.max.reauth.ms=${KAFKA_REAUTH_MS:-0}
listener.name.secure.gssapi.sasl.jaas.config=com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true \
storeKey=true keyTab=\"$KAFKA_KERBEROS/kafka.keytab\" principal=\"kafka/127.0.0.1@FLOW.TEST\";"
}

prepare() {
    local data="$home/data" id node voters="" index replicas in_sync
    for index in "${!brokers[@]}"; do
        voters+="${voters:+,}$((index + 1))@127.0.0.1:$((brokers[index] + 1))"
        if [ "${brokers[index]}" = "$port" ]; then node=$((index + 1)); fi
    done
    local mechanisms=PLAIN,SCRAM-SHA-512 kerberos=""
    if [ -n "${KAFKA_KERBEROS:-}" ]; then
        mechanisms+=,GSSAPI
        kerberos="$(kerberos_properties)"
    fi
    : "${node:?KAFKA_CLUSTER does not contain the port $port}"
    replicas=$((${#brokers[@]} < 3 ? ${#brokers[@]} : 3))
    in_sync=$((replicas < 3 ? 1 : 2))
    echo "$port" > "$data/port"
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -days 3650 \
        -subj /CN=localhost -addext "subjectAltName=DNS:localhost,IP:127.0.0.1" \
        -keyout "$data/key.pem" -out "$data/ca.pem"
    cat "$data/key.pem" "$data/ca.pem" > "$data/keystore.pem"
    cat > "$data/server.properties" <<PROPERTIES
process.roles=broker,controller
node.id=$node
controller.quorum.voters=$voters
listeners=PLAINTEXT://$host:$port,CONTROLLER://127.0.0.1:$((port + 1)),SECURE://127.0.0.1:$((port + 2))
advertised.listeners=PLAINTEXT://$host:$port,SECURE://127.0.0.1:$((port + 2))
controller.listener.names=CONTROLLER
listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SECURE:SASL_SSL
inter.broker.listener.name=PLAINTEXT
listener.name.secure.ssl.keystore.type=PEM
listener.name.secure.ssl.keystore.location=$data/keystore.pem
listener.name.secure.sasl.enabled.mechanisms=$mechanisms
listener.name.secure.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required user_flow="$password";
listener.name.secure.scram-sha-512.sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required;
$kerberos
# Allow everything by default. User flow is denied on resources whose ACLs only allow other users.
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
allow.everyone.if.no.acl.found=true
super.users=${KAFKA_SUPERUSER:-}
log.dirs=$data/logs
num.partitions=1
default.replication.factor=$replicas
min.insync.replicas=$in_sync
auto.create.topics.enable=false
log.segment.bytes=16777216
log.cleaner.dedupe.buffer.size=16777216
offsets.topic.replication.factor=$replicas
offsets.topic.num.partitions=4
transaction.state.log.replication.factor=$replicas
transaction.state.log.min.isr=$in_sync
transaction.state.log.num.partitions=4
group.initial.rebalance.delay.ms=0
transaction.abort.timed.out.transaction.cleanup.interval.ms=1000
# Let a killed broker rejoin within seconds instead of half a minute.
broker.session.timeout.ms=2000
broker.heartbeat.interval.ms=500
PROPERTIES
    # Derive the cluster ID from the port list, so that all brokers compute the same ID.
    id="$(echo "${brokers[@]}" | openssl dgst -sha256 -binary | head -c 16 | base64 | tr '+/' 'ab' | cut -c -22)"
    # Pass the password in an argument file, because every user can read a command line.
    echo "kafka.tools.StorageTool format -t $id -c $data/server.properties \
        --add-scram SCRAM-SHA-512=[name=flow,password=$password]" > "$data/format"
    "${java[@]}" "@$data/format"
}

run() { exec "${java[@]}" kafka.Kafka "$home/data/server.properties"; }

is_ready() { grep -q "Kafka Server started" "$home/log"; }

if [[ "$KAFKA_VERSION" = 2.* ]]; then
    # shellcheck source=/dev/null
    source "$scripts/services.d/kafka-2.bash"
fi
