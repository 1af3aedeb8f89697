# Single-node Elasticsearch. Sourced by scripts/services and by opensearch.sh.
#
# This is the distribution for Elasticsearch's integration tests, which has no scripting or ingest
# pipelines. Anonymous clients can use the indices, but invalid credentials are rejected.
# The transport uses port + 2, because tests reserve three ports and OpenSearch's default is 19201.
product="${product:-elasticsearch}"
version="${version:-${ELASTICSEARCH_VERSION:-8.19.21}}"
group="${group:-org.elasticsearch.distribution.integ-test-zip}"
first_port="${first_port:-19200}"
settings="${settings-xpack.security.enabled: true
xpack.security.authc.anonymous.username: anyone
xpack.security.authc.anonymous.roles: indices}"

port="${FLOW_SERVICES_PORT:-$(cat "$home/data/port" 2>/dev/null || echo "$first_port")}"

address() { echo "http://127.0.0.1:$port"; }

install() {
    need_java
    if [ -d "$programs/$product-$version" ]; then return; fi
    need mvn maven
    report "downloading $product $version (once, about 100 MB) ..."
    local part="$programs/$product.part"
    rm -rf "$part"
    mkdir "$part"
    # Run in a separate directory, because Maven leaves marker files in the working directory.
    (cd "$part" && mvn -q -B -Dstyle.color=never \
        org.apache.maven.plugins:maven-dependency-plugin:3.8.1:unpack \
        -Dartifact="$group:$product:$version:zip" -DoutputDirectory="$part") > "$part/log" 2>&1 ||
        { tail -n 20 "$part/log" >&2; fail "Maven could not download $product"; }
    mv "$part/$product-$version" "$programs/"
    rm -rf "$part"
}

prepare() {
    local data="$home/data"
    echo "$port" > "$data/port"
    cp -r "$programs/$product-$version/config" "$data/config"
    mkdir "$data/tmp"
    cat > "$data/config/$product.yml" <<YML
cluster.name: flowyarn
node.name: one
path.data: $data/indices
path.logs: $data/logs
network.host: 127.0.0.1
http.port: $port
transport.port: $((port + 2))
discovery.type: single-node
cluster.routing.allocation.disk.threshold_enabled: false
$settings
YML
    echo 'indices: {cluster: [monitor], indices: [{names: ["*"], privileges: [all]}]}' >> "$data/config/roles.yml"
    # Keep the default JVM options, except for memory settings and logs in unwritable directories.
    {
        grep -vE '^#|-Xm|GC|CMS|-Xlog|HeapDump|ErrorFile|tmpdir' \
            "$programs/$product-$version/config/jvm.options"
        printf '%s\n' -Xms256m -Xmx256m -XX:+UseSerialGC -XX:TieredStopAtLevel=1 \
            "-Djava.io.tmpdir=$data/tmp"
    } > "$data/config/jvm.options"
}

run() {
    local prefix=ES
    if [ "$product" = opensearch ]; then prefix=OPENSEARCH; fi
    cd "$home/data"
    exec env "HOME=$home/data" "${prefix}_PATH_CONF=$home/data/config" \
        "${prefix}_JAVA_HOME=$JAVA_HOME" "${prefix}_TMPDIR=$home/data/tmp" \
        "$programs/$product-$version/bin/$product" -p "$home/data/server.pid"
}

is_ready() {
    { exec 3<>"/dev/tcp/127.0.0.1/$port"; } 2>/dev/null || return 1
    printf 'GET /_cluster/health?wait_for_status=yellow&timeout=1s HTTP/1.0\r\n\r\n' >&3
    grep -q '"timed_out":false' <&3
}
