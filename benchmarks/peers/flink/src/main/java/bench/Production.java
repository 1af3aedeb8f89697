package bench;

import com.fasterxml.jackson.annotation.JsonProperty;
import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.ObjectReader;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.flink.api.common.eventtime.WatermarkStrategy;
import org.apache.flink.api.common.functions.OpenContext;
import org.apache.flink.api.common.serialization.SimpleStringSchema;
import org.apache.flink.api.common.state.ValueState;
import org.apache.flink.api.common.state.ValueStateDescriptor;
import org.apache.flink.configuration.Configuration;
import org.apache.flink.connector.base.DeliveryGuarantee;
import org.apache.flink.connector.kafka.sink.KafkaRecordSerializationSchema;
import org.apache.flink.connector.kafka.sink.KafkaSink;
import org.apache.flink.connector.kafka.source.KafkaSource;
import org.apache.flink.connector.kafka.source.enumerator.initializer.OffsetsInitializer;
import org.apache.flink.core.execution.JobClient;
import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;
import org.apache.flink.streaming.api.functions.KeyedProcessFunction;
import org.apache.flink.table.api.TableEnvironment;
import org.apache.flink.table.api.TableResult;
import org.apache.flink.util.Collector;

/**
 * Runs the jobs of the production suite on Flink's MiniCluster, one after another in one JVM.
 *
 * <p>Each input line is a {@code Request} of contenders.py in JSON, or {@code null} to cancel the
 * running job. The reply is a JSON object, with "error" after a failure. It is written when a
 * bounded job has finished or an unbounded job has been submitted.
 */
public final class Production {
    private static final ObjectMapper JSON = new ObjectMapper();
    private static final ObjectReader EVENT_READER = JSON.readerFor(Event.class);
    private static final long REPORT_DELAY_MS = 30_000;

    private Production() {}

    /** A whole shop event, like the dictionary of spending.py. */
    public static final class Event {
        @JsonProperty("event_id")
        public String id;
        public String ts;
        public String type;
        public User user;
        public Device device;
        public Page page;
        public Item item;
        public String[] tags;
    }

    public static final class User {
        public long id;
        public String country;
        public String tier;
    }

    public static final class Device {
        public String os;
        public String version;
        public String agent;
    }

    public static final class Page {
        public String url;
        public String referrer;
    }

    public static final class Item {
        public String sku;
        public String category;
        public double price;
        public int quantity;
    }

    public static final class Basket {
        public long count;
        public double total;
    }

    record Progress(
            @JsonProperty("event_id") String id,
            String sku,
            String country,
            long user,
            long count,
            double total) {}

    record Summary(long user, long count, double total) {}

    /** The function of spending.py. It also encodes its results. */
    static final class TrackSpending extends KeyedProcessFunction<Long, Event, String> {
        private transient ValueState<Basket> state;

        @Override
        public void open(OpenContext context) {
            state = getRuntimeContext().getState(new ValueStateDescriptor<>("basket", Basket.class));
        }

        @Override
        public void processElement(Event event, Context context, Collector<String> out)
                throws Exception {
            Basket basket = state.value();
            if (basket == null) {
                context.timerService().registerEventTimeTimer(context.timestamp() + REPORT_DELAY_MS);
                basket = new Basket();
            }
            basket.total += event.item.quantity * event.item.price;
            basket.count++;
            state.update(basket);
            User user = event.user;
            out.collect(JSON.writeValueAsString(new Progress(
                    event.id, event.item.sku, user.country, user.id, basket.count, basket.total)));
        }

        @Override
        public void onTimer(long timestamp, OnTimerContext context, Collector<String> out)
                throws Exception {
            Basket basket = state.value();
            out.collect(JSON.writeValueAsString(
                    new Summary(context.getCurrentKey(), basket.count, basket.total)));
            state.clear();
        }
    }

    public static void main(String[] args) throws Exception {
        var input = new BufferedReader(new InputStreamReader(System.in));
        JobClient job = null;
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            JsonNode request = JSON.readTree(line);
            Map<String, String> reply = Map.of();
            try {
                if (request.isNull()) {
                    var result = job.getJobExecutionResult();
                    job.cancel().get();
                    result.exceptionally(cancellation -> null).get();
                } else {
                    // A job must not pay for collecting the state of the previous job.
                    System.gc();
                    job = submit(request);
                    if (request.get("is_bounded").asBoolean()) {
                        job.getJobExecutionResult().get();
                    }
                }
            } catch (Exception error) {
                error.printStackTrace();
                reply = Map.of("error", error.toString());
            }
            System.out.println(JSON.writeValueAsString(reply));
        }
        System.exit(0);
    }

    private static JobClient submit(JsonNode request) throws Exception {
        var configuration = new Configuration();
        request.get("configuration").fields()
                .forEachRemaining(entry -> configuration.setString(entry.getKey(), entry.getValue().asText()));
        if (request.get("statements").isEmpty()) {
            return submitSpending(request, configuration);
        }
        var tables = TableEnvironment.create(configuration);
        TableResult result = null;
        for (JsonNode statement : request.get("statements")) {
            result = tables.executeSql(statement.asText());
        }
        return result.getJobClient().orElseThrow();
    }

    private static JobClient submitSpending(JsonNode request, Configuration configuration)
            throws Exception {
        String servers = request.get("servers").asText();
        var source = KafkaSource.<String>builder()
                .setBootstrapServers(servers)
                .setTopics(List.of(request.get("input").asText()))
                .setStartingOffsets(OffsetsInitializer.earliest())
                .setValueOnlyDeserializer(new SimpleStringSchema());
        if (request.get("is_bounded").asBoolean()) {
            source.setBounded(OffsetsInitializer.latest());
        }
        request.get("consumer").fields()
                .forEachRemaining(entry -> source.setProperty(entry.getKey(), entry.getValue().asText()));
        var sink = KafkaSink.<String>builder()
                .setBootstrapServers(servers)
                .setDeliveryGuarantee(DeliveryGuarantee.AT_LEAST_ONCE)
                .setRecordSerializer(KafkaRecordSerializationSchema.<String>builder()
                        .setTopic(request.get("output").asText())
                        .setValueSerializationSchema(new SimpleStringSchema())
                        .build());
        if (request.get("is_exactly_once").asBoolean()) {
            sink.setDeliveryGuarantee(DeliveryGuarantee.EXACTLY_ONCE)
                    .setTransactionalIdPrefix(request.get("output").asText());
        }
        request.get("producer").fields()
                .forEachRemaining(entry -> sink.setProperty(entry.getKey(), entry.getValue().asText()));
        var env = StreamExecutionEnvironment.getExecutionEnvironment(configuration);
        var watermarks = WatermarkStrategy.<String>forBoundedOutOfOrderness(Duration.ofSeconds(2));
        env.fromSource(source.build(), watermarks, "shop events")
                .map(line -> EVENT_READER.<Event>readValue(line))
                .filter(event -> !event.type.equals("heartbeat"))
                .keyBy(event -> event.user.id)
                .process(new TrackSpending())
                .sinkTo(sink.build());
        return env.executeAsync("spending");
    }
}
