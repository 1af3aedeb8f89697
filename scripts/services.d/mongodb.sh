# mongo-java-server, an in-memory implementation of MongoDB's wire protocol. Sourced by
# scripts/services.
#
# MongoDB itself is not available from a package registry.
MONGO_VERSION=1.47.0
lib="$programs/mongo-java-server-$MONGO_VERSION"
port="${FLOW_SERVICES_PORT:-$(cat "$home/data/port" 2>/dev/null || echo 27017)}"

address() { echo "mongodb://127.0.0.1:$port"; }

install() {
    need_java
    if [ -d "$lib" ]; then return; fi
    need mvn maven
    report "downloading mongo-java-server $MONGO_VERSION (once, 4 MB) ..."
    rm -rf "$lib.part"
    mkdir -p "$lib.part"
    cat > "$lib.part/pom.xml" <<POM
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>flowyarn</groupId><artifactId>services</artifactId><version>1</version>
  <dependencies>
    <dependency><groupId>de.bwaldvogel</groupId><artifactId>mongo-java-server</artifactId><version>$MONGO_VERSION</version></dependency>
  </dependencies>
</project>
POM
    mvn -q -B -Dstyle.color=never -f "$lib.part/pom.xml" dependency:copy-dependencies \
        -DoutputDirectory="$lib.part" -DincludeScope=runtime || fail "Maven could not download mongo-java-server"
    mv "$lib.part" "$lib"
}

# Use a custom main(): the bundled one has a fixed port, and pymongo needs wire version 9 or later.
prepare() {
    echo "$port" > "$home/data/port"
    cat > "$home/data/Server.java" <<JAVA
public class Server {
    public static void main(String[] arguments) {
        var backend = new de.bwaldvogel.mongo.backend.memory.MemoryBackend();
        backend.version(new de.bwaldvogel.mongo.MongoVersion() {
            public java.util.List<Integer> getVersionArray() { return java.util.List.of(4, 4, 0); }
            public int getWireVersion() { return 9; }
        });
        new de.bwaldvogel.mongo.MongoServer(backend).bind("127.0.0.1", Integer.parseInt(arguments[0]));
        System.out.println("ready");
    }
}
JAVA
}

run() { exec java -Xmx192m -XX:+UseSerialGC -XX:TieredStopAtLevel=1 -cp "$lib/*" "$home/data/Server.java" "$port"; }

is_ready() { grep -q "^ready" "$home/log"; }
