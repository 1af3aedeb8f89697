package bench;

import java.lang.management.ManagementFactory;
import java.time.Duration;
import org.apache.flink.api.common.eventtime.WatermarkStrategy;
import org.apache.flink.configuration.Configuration;
import org.apache.flink.connector.kafka.sink.KafkaRecordSerializationSchema;
import org.apache.flink.connector.kafka.sink.KafkaSink;
import org.apache.flink.connector.kafka.source.KafkaSource;
import org.apache.flink.connector.kafka.source.enumerator.initializer.OffsetsInitializer;
import org.apache.flink.formats.json.JsonDeserializationSchema;
import org.apache.flink.formats.json.JsonSerializationSchema;
import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;
import org.apache.flink.streaming.api.windowing.assigners.TumblingEventTimeWindows;

/**
 * Runs the job of kafka_window.py on Flink's MiniCluster.
 *
 * <p>Usage: KafkaWindow SERVERS PARALLELISM [SOURCE TARGET]...
 *
 * <p>Runs the job once per pair of topics, in one JVM, and prints the wall time and process CPU
 * time of each run in seconds.
 */
public final class KafkaWindow {
    private KafkaWindow() {}

    /** The input and output record. */
    public static final class Reading {
        public String id;
        public long ts;
        public double temp;
    }

    public static void main(String[] args) throws Exception {
        var system = (com.sun.management.OperatingSystemMXBean)
                ManagementFactory.getOperatingSystemMXBean();
        for (int i = 2; i < args.length; i += 2) {
            long cpu = system.getProcessCpuTime();
            long wall = System.nanoTime();
            run(args[0], Integer.parseInt(args[1]), args[i], args[i + 1]);
            System.out.printf(
                    "{\"wall\": %.4f, \"cpu\": %.4f}%n",
                    (System.nanoTime() - wall) / 1e9, (system.getProcessCpuTime() - cpu) / 1e9);
        }
        System.exit(0);
    }

    private static void run(String servers, int parallelism, String source, String target)
            throws Exception {
        var env = StreamExecutionEnvironment.createLocalEnvironment(parallelism, new Configuration());
        env.getConfig().enableObjectReuse();
        env.enableCheckpointing(1000);
        var reader = KafkaSource.<Reading>builder()
                .setBootstrapServers(servers)
                .setTopics(source)
                .setStartingOffsets(OffsetsInitializer.earliest())
                .setBounded(OffsetsInitializer.latest())
                .setValueOnlyDeserializer(new JsonDeserializationSchema<>(Reading.class))
                .build();
        var writer = KafkaSink.<Reading>builder()
                .setBootstrapServers(servers)
                .setRecordSerializer(KafkaRecordSerializationSchema.<Reading>builder()
                        .setTopic(target)
                        .setValueSerializationSchema(new JsonSerializationSchema<Reading>())
                        .build())
                .build();
        var strategy = WatermarkStrategy.<Reading>forBoundedOutOfOrderness(Duration.ofSeconds(2))
                .withTimestampAssigner((reading, recordTimestamp) -> reading.ts);
        env.fromSource(reader, strategy, "Kafka")
                .keyBy(reading -> reading.id)
                .window(TumblingEventTimeWindows.of(Duration.ofSeconds(10)))
                .max("temp")
                .sinkTo(writer);
        env.execute("window");
    }
}
