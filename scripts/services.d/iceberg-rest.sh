# An Iceberg REST catalog: the server that Apache Iceberg uses to test its own clients. Sourced by
# scripts/services.
#
# The catalog is an SQLite file in $home/data. Tables are stored in $home/data/warehouse, which all
# local users can read and write.
ICEBERG_VERSION=1.8.1
lib="$programs/iceberg-rest-$ICEBERG_VERSION"
user=nobody  # Hadoop's login requires a named account (prose: ok)
port="${FLOW_SERVICES_PORT:-$(cat "$home/data/port" 2>/dev/null || echo 18181)}"

address() { echo "'catalog-type' = 'rest', 'uri' = 'http://127.0.0.1:$port'"; }

# The test fixtures artifact does not declare its dependencies.
dependencies() {
    dependency "org.apache.iceberg:iceberg-open-api:$ICEBERG_VERSION" "<classifier>test-fixtures</classifier>"
    dependency "org.apache.iceberg:iceberg-core:$ICEBERG_VERSION"
    dependency "org.apache.iceberg:iceberg-core:$ICEBERG_VERSION" "<classifier>tests</classifier>"
    dependency org.eclipse.jetty:jetty-servlet:11.0.24
    dependency org.xerial:sqlite-jdbc:3.48.0.0
    dependency org.apache.hadoop:hadoop-client-runtime:3.4.2
    dependency org.slf4j:slf4j-simple:2.0.16
}

install() {
    install_on_loopback
    if [ -d "$lib" ]; then return; fi
    report "downloading Iceberg REST catalog $ICEBERG_VERSION (once, 80 MB) ..."
    fetch_jars "$lib.part" "$(dependencies)"
    mv "$lib.part" "$lib"
}

prepare() {
    echo "$port" > "$home/data/port"
    mkdir "$home/data/conf" "$home/data/warehouse"
    chmod 711 "$home/data"
    chmod 1777 "$home/data/warehouse"
    # Let clients write to the directories that the server creates, and disable checksum files.
    cat > "$home/data/conf/core-site.xml" <<XML
<configuration>
<property><name>fs.permissions.umask-mode</name><value>000</value></property>
<property><name>fs.file.impl</name><value>org.apache.hadoop.fs.RawLocalFileSystem</value></property>
</configuration>
XML
}

run() {
    cd "$home/data"
    # Use one database connection, because SQLite rejects a second writer.
    export CATALOG_REST_PORT="$port" CATALOG_WAREHOUSE="file://$home/data/warehouse" \
        CATALOG_URI="jdbc:sqlite:$home/data/tables.db" CATALOG_CLIENTS=1
    exec java -Xmx256m -XX:+UseSerialGC -XX:TieredStopAtLevel=1 -Djava.io.tmpdir="$home/data" \
        -Dorg.slf4j.simpleLogger.defaultLogLevel=warn -cp "$home/data/conf:$lib/lib/*" \
        "${on_loopback[@]}" org.apache.iceberg.rest.RESTCatalogServer
}

is_ready() {
    {
        exec 8<>"/dev/tcp/127.0.0.1/$port" &&
            printf 'GET /v1/namespaces HTTP/1.0\r\n\r\n' >&8 &&
            timeout 5 cat <&8 | grep -qa '"namespaces"'
    } 2>/dev/null
}
