package bench;

import com.fasterxml.jackson.databind.ObjectMapper;
import java.time.Duration;
import java.time.LocalDateTime;
import java.time.ZoneOffset;
import java.util.Map;
import java.util.concurrent.atomic.AtomicLong;
import org.apache.flink.api.common.eventtime.WatermarkStrategy;
import org.apache.flink.api.common.functions.OpenContext;
import org.apache.flink.api.common.state.ValueState;
import org.apache.flink.api.common.state.ValueStateDescriptor;
import org.apache.flink.api.common.typeinfo.Types;
import org.apache.flink.configuration.Configuration;
import org.apache.flink.streaming.api.datastream.DataStream;
import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;
import org.apache.flink.streaming.api.functions.KeyedProcessFunction;
import org.apache.flink.streaming.api.functions.sink.v2.DiscardingSink;
import org.apache.flink.streaming.api.functions.source.RichParallelSourceFunction;
import org.apache.flink.table.api.Schema;
import org.apache.flink.table.api.bridge.java.StreamTableEnvironment;
import org.apache.flink.types.Row;
import org.apache.flink.util.Collector;

/**
 * Runs a job of parallelism/program/workloads.py on a MiniCluster with four slots per TaskManager.
 *
 * <p>Usage: Parallelism JOB PARALLELISM RECORDS-PER-SECOND-AND-SLOT PHASE-SECONDS ROUNDS
 *
 * <p>Prints a line per round: the cores per slot without the JIT compiler, and the share of the
 * target rate that the sources have reached.
 */
public final class Parallelism {
    private static final long KEYS = 10_000;
    private static final long ORDERS_PER_CUSTOMER = 5;
    private static final long SCATTER = 1_000_003;
    private static final int WARM_UP_PHASES = 6;
    private static final String[] CHANNELS = {"web", "shop", "phone"};
    private static final ObjectMapper JSON = new ObjectMapper();
    private static final AtomicLong EMITTED = new AtomicLong();

    private Parallelism() {}

    public static void main(String[] args) throws Exception {
        int slots = Integer.parseInt(args[1]);
        int rate = Integer.parseInt(args[2]);
        int phaseSeconds = Integer.parseInt(args[3]);
        submit(args[0], slots, rate, phaseSeconds);
        Thread.sleep(1000L * WARM_UP_PHASES * phaseSeconds);
        for (int round = 0; round < Integer.parseInt(args[4]); round++) {
            double cpu = Harness.cpuSeconds();
            long emitted = EMITTED.get();
            Thread.sleep(1000L * phaseSeconds);
            // The sources skip bursts while the machine is full, which lowers Flink's CPU usage.
            double share = (double) (EMITTED.get() - emitted) / slots / rate / phaseSeconds;
            if (share == 0) {
                System.err.println("the job has failed");
                System.exit(1);
            }
            System.out.println((Harness.cpuSeconds() - cpu) / phaseSeconds / slots + " " + share);
        }
        System.exit(0);
    }

    private static void submit(String job, int slots, int rate, int phaseSeconds) throws Exception {
        Configuration options = Harness.onLoopback();
        options.addAll(Configuration.fromMap(Map.of(
                "local.number-taskmanager", "" + (slots + 3) / 4,
                "minicluster.number-of-taskmanagers", "" + (slots + 3) / 4,
                "taskmanager.numberOfTaskSlots", "4",
                "taskmanager.memory.network.min", "128 mb",
                "taskmanager.memory.network.max", "128 mb",
                "execution.checkpointing.interval", 500 * phaseSeconds + " ms",
                "execution.checkpointing.dir", "file://" + System.getProperty("java.io.tmpdir"),
                "restart-strategy.type", "none",
                "pipeline.object-reuse", "true")));
        var env = StreamExecutionEnvironment.createLocalEnvironment(slots, options);
        DataStream<Long> ids = env.addSource(new Ids(rate, Long.MAX_VALUE));
        long keys = KEYS * slots;
        if (job.equals("keyed")) {
            ids.map(id -> payment(id, keys))
                    .assignTimestampsAndWatermarks(
                            WatermarkStrategy.forBoundedOutOfOrderness(Duration.ofSeconds(1)))
                    .map(line -> JSON.readValue(line, Payment.class), Types.POJO(Payment.class))
                    .keyBy(payment -> payment.payer.account, Types.LONG)
                    .process(new Balance())
                    .sinkTo(new DiscardingSink<>());
            env.executeAsync(job);
            return;
        }
        var tables = StreamTableEnvironment.create(env);
        tables.executeSql("CREATE TABLE totals (id BIGINT, channel STRING, cents BIGINT, items BIGINT)"
                + " WITH ('connector' = 'blackhole')");
        tables.executeSql("INSERT INTO totals " + (job.equals("window")
                ? window(tables, ids, keys)
                : join(tables, ids, env.addSource(new Ids(10 * rate, KEYS)), keys)));
    }

    private static String window(StreamTableEnvironment tables, DataStream<Long> ids, long keys) {
        DataStream<Row> sales = ids.map(
                id -> Row.of(id * SCATTER % keys, channel(id), id % 1_000,
                        LocalDateTime.now(ZoneOffset.UTC)),
                Types.ROW_NAMED(new String[] {"product", "channel", "cents", "sold"},
                        Types.LONG, Types.STRING, Types.LONG, Types.LOCAL_DATE_TIME));
        tables.createTemporaryView("sales", sales, Schema.newBuilder()
                .column("product", "BIGINT").column("channel", "STRING").column("cents", "BIGINT")
                .column("sold", "TIMESTAMP(3)").watermark("sold", "sold - INTERVAL '1' SECOND")
                .build());
        return """
                SELECT product, channel, SUM(cents), COUNT(*)
                FROM TABLE(TUMBLE(TABLE sales, DESCRIPTOR(sold), INTERVAL '5' SECOND))
                GROUP BY window_start, window_end, product, channel""";
    }

    private static String join(
            StreamTableEnvironment tables, DataStream<Long> ids, DataStream<Long> buyers, long keys) {
        tables.getConfig().set("table.exec.mini-batch.enabled", "true")
                .set("table.exec.mini-batch.allow-latency", "100 ms")
                .set("table.exec.mini-batch.size", "5000");
        DataStream<Row> orders = ids.map(
                id -> Row.of(id % (ORDERS_PER_CUSTOMER * keys), id * SCATTER % keys, channel(id),
                        id % 1_000),
                Types.ROW_NAMED(new String[] {"id", "buyer", "channel", "cents"},
                        Types.LONG, Types.LONG, Types.STRING, Types.LONG));
        tables.createTemporaryView("orders", orders,
                Schema.newBuilder().columnByExpression("arrival", "PROCTIME()").build());
        tables.createTemporaryView("buyers", buyers.map(id -> Row.of(id, id / 10),
                Types.ROW_NAMED(new String[] {"id", "district"}, Types.LONG, Types.LONG)));
        return """
                WITH versions AS (
                    SELECT *, ROW_NUMBER() OVER (PARTITION BY id ORDER BY arrival DESC) AS age
                    FROM orders)
                SELECT district, channel, SUM(cents), COUNT(*)
                FROM buyers JOIN versions ON buyers.id = buyer AND age = 1
                GROUP BY district, channel""";
    }

    private static String channel(long id) {
        return CHANNELS[(int) (id % CHANNELS.length)];
    }

    private static String payment(long id, long keys) {
        return "{\"reference\": \"" + (1_000_000_000_000_000_000L + id) + "\", \"payer\": {\"account\": "
                + id * SCATTER % keys + ", \"bank\": \"Example Savings\", \"country\": \"NL\"},"
                + " \"payee\": {\"name\": \"Merchant " + id % 500 + "\","
                + " \"site\": \"https://pay.example.org/\"}, \"amount\": {\"cents\": " + id % 9_000
                + ", \"currency\": \"EUR\", \"installments\": 1}}";
    }

    /** Emits ten bursts of unique IDs per second, until each subtask has emitted {@code limit}. */
    private static final class Ids extends RichParallelSourceFunction<Long> {
        private final int rate;
        private final long limit;
        private volatile boolean running = true;

        Ids(int rate, long limit) {
            this.rate = rate;
            this.limit = limit;
        }

        @Override
        public void run(SourceContext<Long> context) throws Exception {
            var task = getRuntimeContext().getTaskInfo();
            long number = 0;
            while (running) {
                Thread.sleep(number < limit ? 100 - System.currentTimeMillis() % 100 : 1_000);
                long count = Math.min(rate / 10, limit - number);
                synchronized (context.getCheckpointLock()) {
                    for (long end = number + count; number < end; number++) {
                        context.collectWithTimestamp(
                                number * task.getNumberOfParallelSubtasks()
                                        + task.getIndexOfThisSubtask(),
                                System.currentTimeMillis());
                    }
                }
                EMITTED.addAndGet(count);
            }
        }

        @Override
        public void cancel() {
            running = false;
        }
    }

    public static final class Payment {
        public String reference;
        public Payer payer;
        public Payee payee;
        public Amount amount;
    }

    public static final class Payer {
        public long account;
        public String bank;
        public String country;
    }

    public static final class Payee {
        public String name;
        public String site;
    }

    public static final class Amount {
        public long cents;
        public String currency;
        public int installments;
    }

    /** Sums the payments of each account. */
    private static final class Balance extends KeyedProcessFunction<Long, Payment, String> {
        private transient ValueState<Long> cents;

        @Override
        public void open(OpenContext context) {
            cents = getRuntimeContext().getState(new ValueStateDescriptor<>("cents", Types.LONG));
        }

        @Override
        public void processElement(Payment payment, Context context, Collector<String> out)
                throws Exception {
            Long earlier = cents.value();
            long sum = (earlier == null ? 0 : earlier)
                    + payment.amount.cents * payment.amount.installments;
            cents.update(sum);
            out.collect(JSON.writeValueAsString(Map.of(
                    "reference", payment.reference, "account", payment.payer.account, "sum", sum)));
        }
    }
}
