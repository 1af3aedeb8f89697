# A standalone Apache Hive Metastore: the catalog of tables and their file locations. Sourced by
# scripts/services.
#
# Metadata is stored in Derby, in $home/data. Hive 4 uses a dedicated PostgreSQL server instead,
# because on Derby it hangs for minutes when two clients request locks concurrently. Tables without
# an explicit location are stored in $home/data/warehouse, which all local users can read and write.
#
# With --kerberos, the `kerberos` service is started too, and clients need one of its tickets or a
# delegation token. --kerberos=DIRECTORY uses another KDC, with krb5.conf and hive.keytab from
# DIRECTORY. If DIRECTORY also has core-site.xml and hdfs-site.xml, tables can be stored on that
# HDFS. HIVE_TOKEN_SECONDS is the lifetime of a token that is not renewed. These settings and
# HIVE_VERSION are stored with the data, so later commands can omit them.
local_realm="$root/kerberos/data"
case "$kerberos_flag" in
    --kerberos) requested_realm="$local_realm" ;;
    --kerberos=*) requested_realm="$(readlink -m "${kerberos_flag#*=}")" ;;
    *) requested_realm="" ;;
esac
realm="$requested_realm"
version="${HIVE_VERSION:-3.1.3}"
if [ -d "$home/data" ] && { [ -z "$fresh" ] || pid >/dev/null; }; then
    realm="$(cat "$home/data/realm" 2>/dev/null || true)"
    version="$(cat "$home/data/version" 2>/dev/null || echo 3.1.3)"
fi
lib="$programs/hive-metastore-$version"
user=nobody  # Java's login module requires a named account (prose: ok)
krb5=()
if [ -n "$realm" ]; then
    krb5=("-Djava.security.krb5.conf=$home/krb5.conf"
        --add-exports=java.security.jgss/sun.security.krb5=ALL-UNNAMED)
fi
port="${FLOW_SERVICES_PORT:-$(cat "$home/data/port" 2>/dev/null || echo 19083)}"

address() { echo "Hive $version, thrift://127.0.0.1:$port, 'hive-conf-dir' = '$home/data/conf'"; }

advice() {
    if [ "$realm" != "$local_realm" ]; then return; fi
    report "The Metastore requires a Kerberos ticket. To get one, run:"
    report "    export KRB5_CONFIG=$realm/krb5.conf"
    report "    kinit -kt $realm/flow.keytab flow"
    report "The KDC is a separate service. To stop it, run: scripts/services stop kerberos"
}

# database ACTION: controls the PostgreSQL server for Hive 4.
database() { FLOW_SERVICES_DIR="$home" "$scripts/services" "$@" postgresql >/dev/null; }

after_stop() { database stop; }

before_start() {
    local reset_hint="to delete all tables and start again: scripts/services stop $name; scripts/services start --new $name"
    [[ "${HIVE_VERSION:-$version}" =~ ^(2\.3|3\.1|4\.0)\.[0-9]+$ ]] ||
        fail "HIVE_VERSION must be 2.3.9, 3.1.3 or 4.0.1, got $HIVE_VERSION"
    [ "${HIVE_VERSION:-$version}" = "$version" ] ||
        fail "the data in $home was created by Hive $version, not $HIVE_VERSION" "$reset_hint"
    [ "${requested_realm:-$realm}" = "$realm" ] ||
        fail "the data in $home was created ${realm:+for the realm in }${realm:-without Kerberos}" "$reset_hint $kerberos_flag"
    if [[ "$version" = 4.* ]] && ! pid >/dev/null; then
        if [ -n "$fresh" ] || [ ! -d "$home/data" ]; then
            database stop
            FLOW_SERVICES_PORT=$((port + 2)) database start --new
        else
            FLOW_SERVICES_PORT="" database start
        fi
        database_port="$(cat "$home/postgresql/data/port")"
        database_password="$(cat "$home/postgresql/password")"
    fi
    if [ "$realm" = "$local_realm" ]; then
        # An existing KDC keeps its port. A new KDC uses the next port, or its default.
        local kdc_port=""
        if [ -n "${FLOW_SERVICES_PORT:-}" ] && [ ! -d "$realm" ]; then kdc_port=$((port + 1)); fi
        FLOW_SERVICES_PORT="$kdc_port" "$scripts/services" start kerberos
    fi
    if [ -n "$realm" ] && ! pid >/dev/null; then  # the server's account cannot access the KDC's directory
        command install -m 600 "$realm"/{krb5.conf,hive.keytab} "$home" ||
            fail "$realm is not a directory that contains krb5.conf and hive.keytab"
        if [ "$(id -u)" = 0 ]; then chown "$user" "$home"/{krb5.conf,hive.keytab}; fi
    fi
}

java=(java "${krb5[@]}" -Xms64m -Xmx384m -XX:+UseSerialGC -XX:TieredStopAtLevel=1 -Xshare:auto
    --add-opens=java.base/java.lang=ALL-UNNAMED --add-opens=java.base/java.net=ALL-UNNAMED
    -Dlog4j.configurationFile="$home/data/log4j2.properties" -Dderby.stream.error.file=/dev/null
    -Dderby.storage.fileSyncTransactionLog=false -cp "$home/data/conf:$lib/lib/*")

dependencies() {
    # From Hive 3 on, one archive contains the schema scripts and all dependencies except Hadoop.
    local archive="<type>tar.gz</type><classifier>bin</classifier>$(without '*')"
    case "$version" in
    2.*)
        dependency "org.apache.hive:hive-metastore:$version" "$(without org.apache.hadoop org.apache.hbase \
            co.cask.tephra org.apache.parquet org.eclipse.jetty.aggregate org.eclipse.jetty.orbit tomcat org.apache.zookeeper)"
        dependency commons-logging:commons-logging:1.2  # Hadoop's version is too new for this Log4j
        dependency "org.apache.hive:hive-exec:$version" "<classifier>core</classifier>$(without '*')" ;;
    3.*) dependency "org.apache.hive:hive-standalone-metastore:$version" "$archive" ;;
    4.*) dependency "org.apache.hive:hive-standalone-metastore-server:$version" "$archive" ;;
    esac
    dependency org.apache.hadoop:hadoop-client-runtime:3.4.2
    # Hive expects Hadoop to provide these libraries, but this Hadoop client shades them.
    dependency commons-collections:commons-collections:3.2.2
    dependency javax.servlet:javax.servlet-api:3.1.0
    dependency commons-io:commons-io:2.16.1
    if [[ "$version" = 4.* ]]; then
        dependency org.apache.httpcomponents:httpclient:4.5.13
        dependency com.google.code.gson:gson:2.9.0
        dependency org.apache.hadoop:hadoop-hdfs:3.4.2 "$(without '*')"
    else
        dependency commons-codec:commons-codec:1.17.1
        dependency commons-cli:commons-cli:1.2
    fi
}

install() {
    install_on_loopback
    if [ -d "$lib" ]; then return; fi
    report "downloading Hive Metastore $version (once, about 100 MB) ..."
    fetch_jars "$lib.part" "$(dependencies)"
    if [[ "$version" != 2.* ]]; then
        tar -xzf "$lib.part/lib/"*-bin.tar.gz -C "$lib.part" --strip-components=1
        rm "$lib.part/lib/"*.tar.gz
    fi
    mv "$lib.part" "$lib"
}

property() { echo "<property><name>$1</name><value>$2</value></property>"; }

# Client settings. All Hive versions accept these property names.
client_properties() {
    property hive.metastore.uris "thrift://127.0.0.1:$port"
    property hive.metastore.warehouse.dir "file://$home/data/warehouse"
    if [ -z "$realm" ]; then return; fi
    property hive.metastore.sasl.enabled true
    property hive.metastore.kerberos.principal hive/127.0.0.1@FLOW.TEST
}

server_properties() {
    if [[ "$version" = 4.* ]]; then
        property javax.jdo.option.ConnectionURL "jdbc:postgresql://127.0.0.1:$database_port/flow"
        property javax.jdo.option.ConnectionDriverName org.postgresql.Driver
        property javax.jdo.option.ConnectionUserName flow
        property javax.jdo.option.ConnectionPassword "$database_password"
    else
        property javax.jdo.option.ConnectionURL "jdbc:derby:;databaseName=$home/data/tables;create=true"
        property javax.jdo.option.ConnectionDriverName org.apache.derby.jdbc.EmbeddedDriver
    fi
    local token_ms=$((${HIVE_TOKEN_SECONDS:-86400} * 1000))
    if [ -n "$realm" ]; then property hive.metastore.kerberos.keytab.file "$home/hive.keytab"; fi
    if [[ "$version" = 2.* ]]; then
        property datanucleus.schema.autoCreateAll true
        property hive.metastore.schema.verification false
        property hive.cluster.delegation.token.renew-interval "$token_ms"
        return
    fi
    property metastore.task.threads.always org.apache.hadoop.hive.metastore.events.EventCleanerTask
    property metastore.expression.proxy org.apache.hadoop.hive.metastore.DefaultPartitionExpressionProxy
    property metastore.event.db.notification.api.auth false
    property hive.cluster.delegation.token.store.class org.apache.hadoop.hive.metastore.security.MemoryTokenStore
    property hive.cluster.delegation.token.renew-interval "${token_ms}ms"
    if [[ "$version" = 4.* ]]; then
        property metastore.task.threads.remote org.apache.hadoop.hive.metastore.events.EventCleanerTask
    fi
}

# site FILE PROPERTIES: writes a Hadoop-style XML configuration file.
site() { echo "<configuration>$2</configuration>" > "$home/data/conf/$1"; }

hadoop_properties() {
    property hadoop.security.authentication kerberos
    property hadoop.rpc.protection "${HIVE_PROTECTION:-privacy}"
}

create_schema() {
    case "$version" in
    2.*)  # No schema scripts are on Maven. The server creates all tables except the lock tables.
        echo 'class Locks { public static void main(String[] none) throws Exception {
            org.apache.hadoop.hive.metastore.txn.TxnDbUtil.prepDb(new org.apache.hadoop.hive.conf.HiveConf());
            } }' > "$home/data/Locks.java"
        "${java[@]}" "$home/data/Locks.java" ;;
    3.*) METASTORE_HOME="$lib" "${java[@]}" org.apache.hadoop.hive.metastore.tools.MetastoreSchemaTool \
        -dbType derby -initSchema ;;
    4.*) METASTORE_HOME="$lib" "${java[@]}" org.apache.hadoop.hive.metastore.tools.schematool.MetastoreSchemaTool \
        -dbType postgres -initSchema ;;
    esac
}

prepare() {
    local data="$home/data"
    echo "$port" > "$data/port"
    echo "$version" > "$data/version"
    echo "$realm" > "$data/realm"
    mkdir "$data/conf" "$data/warehouse"
    chmod 711 "$data"
    chmod 1777 "$data/warehouse"
    site hive-site.xml "$(client_properties)"
    (umask 077; site metastore-site.xml "$(server_properties)")
    if [[ "$version" = 2.* ]]; then site hive-site.xml "$(client_properties; server_properties)"; fi  # Hive 2 reads only this file
    if [ -n "$realm" ] && [ -f "$realm/hdfs-site.xml" ]; then
        cp "$realm"/{core,hdfs}-site.xml "$data/conf"
    elif [ -n "$realm" ]; then
        site core-site.xml "$(hadoop_properties)"
    fi
    cat > "$data/log4j2.properties" <<LOG
rootLogger.level = warn
rootLogger.appenderRef.stderr.ref = stderr
logger.datanucleus.name = DataNucleus
logger.datanucleus.level = error
appender.stderr.type = Console
appender.stderr.name = stderr
appender.stderr.target = SYSTEM_ERR
appender.stderr.layout.type = PatternLayout
appender.stderr.layout.pattern = %d %p %c{1}: %m%n
LOG
    cd "$data"
    create_schema
}

run() {
    cd "$home/data"
    exec "${java[@]}" "${on_loopback[@]}" org.apache.hadoop.hive.metastore.HiveMetaStore -p "$port"
}

# An open port is not enough, so call get_all_databases over Thrift and expect `default`. With
# Kerberos, that call needs a ticket, but the server then opens its port last.
is_ready() {
    if [ -n "$realm" ]; then (exec 8<>"/dev/tcp/127.0.0.1/$port") 2>/dev/null; return; fi
    {
        exec 8<>"/dev/tcp/127.0.0.1/$port" &&
            printf '\x80\x01\0\x01\0\0\0\x11get_all_databases\0\0\0\x01\0' >&8 &&
            timeout 5 head -c 48 <&8 | grep -qa default
    } 2>/dev/null
}
