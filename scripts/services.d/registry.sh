# Apicurio Registry, a schema registry with a Confluent-compatible API. Sourced by scripts/services.
#
# Schemas are stored in memory. Confluent's own registry is not on Maven Central.
REGISTRY_VERSION=2.3.1.Final
lib="$programs/registry-$REGISTRY_VERSION"
port="${FLOW_SERVICES_PORT:-$(cat "$home/data/port" 2>/dev/null || echo 19081)}"

address() { echo "http://127.0.0.1:$port/apis/ccompat/v6"; }

install() {
    need_java
    if [ -d "$lib" ]; then return; fi
    need mvn maven
    report "downloading Apicurio Registry $REGISTRY_VERSION (once, 100 MB) ..."
    rm -rf "$lib.part"
    mvn -q -B -Dstyle.color=never dependency:copy -DoutputDirectory="$lib.part" \
        -Dartifact="io.apicurio:apicurio-registry-app:$REGISTRY_VERSION:tar.gz:all" ||
        fail "Maven could not download the registry"
    tar -xzf "$lib.part"/*.tar.gz -C "$lib.part"
    rm "$lib.part"/*.tar.gz
    mv "$lib.part" "$lib"
}

prepare() { echo "$port" > "$home/data/port"; }

run() {
    cd "$home/data"
    # `stop` identifies the process by the data directory in its command line.
    exec java -Xmx192m -XX:+UseSerialGC -XX:TieredStopAtLevel=1 -Djava.io.tmpdir="$home/data" \
        -Dquarkus.http.host=127.0.0.1 -Dquarkus.http.port="$port" -jar "$lib/apicurio-registry-app-$REGISTRY_VERSION-runner.jar"
}

is_ready() { grep -q "Listening on" "$home/log"; }
