# Apache Kafka, one node that is broker and controller. Sourced by scripts/services.
#
# It listens twice: in the clear, where everybody on this machine may read, write and change all topics
# that have no ACLs; and (port + 2) with TLS for the user flow, SASL mechanisms PLAIN and SCRAM-SHA-512,
# certificate in data/ca.pem. Who makes ACLs has to name a superuser: KAFKA_SUPERUSER=User:ANONYMOUS.
#
# KAFKA_CLUSTER="19092 19192 19292" names the first ports of all brokers of a cluster. Each is started by
# itself, in a FLOW_SERVICES_DIR of its own, all at once; topics have three replicas then.
#
# KAFKA_KERBEROS names the data directory of the service kerberos, when both are started: the listener with
# TLS knows GSSAPI, too.
has_login=1
KAFKA_VERSION="${KAFKA_VERSION:-3.9.1}"
lib="$programs/kafka-$KAFKA_VERSION"
port="${FLOW_SERVICES_PORT:-$(cat "$home/data/port" 2>/dev/null || echo 19092)}"
read -r -a brokers <<< "${KAFKA_CLUSTER:-$port}"

address() { echo "127.0.0.1:$port; with TLS ($home/data/ca.pem) and SASL 127.0.0.1:$((port + 2))"; }

krb5=()
if [ -n "${KAFKA_KERBEROS:-}" ]; then krb5=("-Djava.security.krb5.conf=$KAFKA_KERBEROS/krb5.conf"); fi
java=(java "${krb5[@]}" -Xms128m -Xmx256m -XX:+UseSerialGC -XX:TieredStopAtLevel=1 -Xshare:auto -cp "$lib/*"
    -Dorg.slf4j.simpleLogger.showDateTime=true)

install() {
    need java default-jre-headless
    if [ -d "$lib" ]; then return; fi
    need mvn maven
    say "fetching Kafka $KAFKA_VERSION (once, 46 MB) ..."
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
        -DoutputDirectory="$lib.part" || fail "Maven could not fetch Kafka"
    mv "$lib.part" "$lib"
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
        kerberos="sasl.kerberos.service.name=kafka
listener.name.secure.gssapi.sasl.jaas.config=com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true \
storeKey=true keyTab=\"$KAFKA_KERBEROS/kafka.keytab\" principal=\"kafka/127.0.0.1@FLOW.TEST\";"
    fi
    : "${node:?KAFKA_CLUSTER does not have the port $port}"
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
listeners=PLAINTEXT://127.0.0.1:$port,CONTROLLER://127.0.0.1:$((port + 1)),SECURE://127.0.0.1:$((port + 2))
advertised.listeners=PLAINTEXT://127.0.0.1:$port,SECURE://127.0.0.1:$((port + 2))
controller.listener.names=CONTROLLER
listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SECURE:SASL_SSL
inter.broker.listener.name=PLAINTEXT
listener.name.secure.ssl.keystore.type=PEM
listener.name.secure.ssl.keystore.location=$data/keystore.pem
listener.name.secure.sasl.enabled.mechanisms=$mechanisms
listener.name.secure.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required user_flow="$password";
listener.name.secure.scram-sha-512.sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required;
$kerberos
# Everybody may everything, but user flow what has ACLs for others only.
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
# A broker that was killed is back after seconds, not after half a minute.
broker.session.timeout.ms=2000
broker.heartbeat.interval.ms=500
PROPERTIES
    # (All brokers of a cluster have to come to the same.)
    id="$(echo "${brokers[@]}" | openssl dgst -sha256 -binary | head -c 16 | base64 | tr '+/' 'ab' | cut -c -22)"
    # (By a file: everybody can read a command line.)
    echo "kafka.tools.StorageTool format -t $id -c $data/server.properties \
        --add-scram SCRAM-SHA-512=[name=flow,password=$password]" > "$data/format"
    "${java[@]}" "@$data/format"
}

run() { exec "${java[@]}" kafka.Kafka "$home/data/server.properties"; }

is_ready() { grep -q "Kafka Server started" "$home/log"; }
