# Apache Hive's Metastore, without Hive: which tables there are, and where their files lie. Sourced by
# scripts/services.
#
# Its own data are in Derby, in $home/data. Tables are where who makes them says; those of which nothing
# is said lie in $home/data/warehouse, which everybody on this machine may read and change.
#
# HIVE_KERBEROS names the data folder of the service kerberos, when both are started: then it wants a
# ticket, that of $HIVE_KERBEROS/flow.keytab, say, or a delegation token. With core-site.xml and hdfs-site.xml
# in that folder, tables may lie on that HDFS.
HIVE_VERSION="${HIVE_VERSION:-3.1.3}"
lib="$programs/hive-metastore-$HIVE_VERSION"
krb5=()
if [ -n "${HIVE_KERBEROS:-}" ]; then
    krb5=("-Djava.security.krb5.conf=$HIVE_KERBEROS/krb5.conf"
        --add-exports=java.security.jgss/sun.security.krb5=ALL-UNNAMED)
else
    user=nobody  # Java's login wants one with a name
fi
port="${FLOW_SERVICES_PORT:-$(cat "$home/data/port" 2>/dev/null || echo 19083)}"

address() { echo "thrift://127.0.0.1:$port, 'hive-conf-dir' = '$home/data/conf'"; }

java=(java "${krb5[@]}" -Xms64m -Xmx384m -XX:+UseSerialGC -XX:TieredStopAtLevel=1 -Xshare:auto
    --add-opens=java.base/java.lang=ALL-UNNAMED --add-opens=java.base/java.net=ALL-UNNAMED
    -Dlog4j.configurationFile="$home/data/log4j2.properties" -Dderby.stream.error.file=/dev/null
    -Dderby.storage.fileSyncTransactionLog=false -cp "$home/data/conf:$lib/lib/*")

install() {
    need java default-jre-headless
    if [ -d "$lib" ]; then return; fi
    need mvn maven
    say "fetching Hive's Metastore $HIVE_VERSION (once, 80 MB) ..."
    # The archive has the scripts that make its database, and everything but Hadoop.
    cat > "$programs/hive-pom.xml" <<POM
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>flowyarn</groupId><artifactId>hive-metastore</artifactId><version>1</version><packaging>pom</packaging>
  <dependencies>
    <dependency>
      <groupId>org.apache.hive</groupId><artifactId>hive-standalone-metastore</artifactId>
      <version>$HIVE_VERSION</version><type>tar.gz</type><classifier>bin</classifier>
      <exclusions><exclusion><groupId>*</groupId><artifactId>*</artifactId></exclusion></exclusions>
    </dependency>
    <dependency>
      <groupId>org.apache.hadoop</groupId><artifactId>hadoop-client-runtime</artifactId><version>3.4.2</version>
    </dependency>
    <!-- What Hive takes for granted, and this Hadoop has under other names. -->
    <dependency><groupId>commons-codec</groupId><artifactId>commons-codec</artifactId><version>1.17.1</version></dependency>
    <dependency><groupId>commons-cli</groupId><artifactId>commons-cli</artifactId><version>1.2</version></dependency>
    <dependency>
      <groupId>commons-collections</groupId><artifactId>commons-collections</artifactId><version>3.2.2</version>
    </dependency>
    <dependency><groupId>commons-io</groupId><artifactId>commons-io</artifactId><version>2.16.1</version></dependency>
  </dependencies>
</project>
POM
    rm -rf "$lib.part"
    mvn -q -B -Dstyle.color=never -f "$programs/hive-pom.xml" dependency:copy-dependencies -DincludeScope=runtime \
        -DoutputDirectory="$lib.part/lib" || fail "Maven could not fetch Hive's Metastore"
    tar -xzf "$lib.part/lib/hive-standalone-metastore-$HIVE_VERSION-bin.tar.gz" -C "$lib.part" --strip-components=1
    rm "$lib.part/lib/"*.tar.gz
    mv "$lib.part" "$lib"
}

property() { echo "<property><name>$1</name><value>$2</value></property>"; }

# kerberos PREFIX: the keys, with that beginning, by which the server proves who it is.
kerberos() {
    if [ -z "${HIVE_KERBEROS:-}" ]; then return; fi
    property "$1.sasl.enabled" true
    property "$1.kerberos.principal" hive/127.0.0.1@FLOW.TEST
    property "$1.kerberos.keytab.file" "$HIVE_KERBEROS/hive.keytab"
}

prepare() {
    local data="$home/data"
    echo "$port" > "$data/port"
    mkdir "$data/conf" "$data/warehouse"
    chmod 711 "$data"
    chmod 1777 "$data/warehouse"
    # What clients read, and what only the server does.
    {
        echo "<configuration>"
        property hive.metastore.uris "thrift://127.0.0.1:$port"
        property hive.metastore.warehouse.dir "file://$data/warehouse"
        kerberos hive.metastore
        echo "</configuration>"
    } > "$data/conf/hive-site.xml"
    {
        echo "<configuration>"
        property metastore.thrift.uris "thrift://127.0.0.1:$port"
        property metastore.warehouse.dir "file://$data/warehouse"
        property javax.jdo.option.ConnectionURL "jdbc:derby:;databaseName=$data/tables;create=true"
        property javax.jdo.option.ConnectionDriverName org.apache.derby.jdbc.EmbeddedDriver
        property metastore.task.threads.always org.apache.hadoop.hive.metastore.events.EventCleanerTask
        property metastore.expression.proxy org.apache.hadoop.hive.metastore.DefaultPartitionExpressionProxy
        property metastore.event.db.notification.api.auth false
        kerberos metastore
        property hive.cluster.delegation.token.store.class \
            org.apache.hadoop.hive.metastore.security.MemoryTokenStore
        echo "</configuration>"
    } > "$data/conf/metastore-site.xml"
    if [ -n "${HIVE_KERBEROS:-}" ] && [ -f "$HIVE_KERBEROS/hdfs-site.xml" ]; then
        cp "$HIVE_KERBEROS"/{core,hdfs}-site.xml "$data/conf"
    elif [ -n "${HIVE_KERBEROS:-}" ]; then
        {
            echo "<configuration>"
            property hadoop.security.authentication kerberos
            property hadoop.rpc.protection "${HIVE_PROTECTION:-privacy}"
            echo "</configuration>"
        } > "$data/conf/core-site.xml"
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
    METASTORE_HOME="$lib" "${java[@]}" org.apache.hadoop.hive.metastore.tools.MetastoreSchemaTool \
        -dbType derby -initSchema
}

run() {
    cd "$home/data"
    exec "${java[@]}" org.apache.hadoop.hive.metastore.HiveMetaStore -p "$port"
}

# A port that is open is not enough: this asks for the databases, by Thrift, and one has to be there. (With
# Kerberos it answers nobody without a ticket; there the port is opened last.)
is_ready() {
    if [ -n "${HIVE_KERBEROS:-}" ]; then (exec 8<>"/dev/tcp/127.0.0.1/$port") 2>/dev/null; return; fi
    {
        exec 8<>"/dev/tcp/127.0.0.1/$port" &&
            printf '\x80\x01\0\x01\0\0\0\x11get_all_databases\0\0\0\x01\0' >&8 &&
            timeout 5 head -c 48 <&8 | grep -qa default
    } 2>/dev/null
}
