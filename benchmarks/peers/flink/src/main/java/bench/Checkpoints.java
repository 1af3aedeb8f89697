package bench;

import java.io.FileWriter;
import java.io.PrintWriter;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import org.apache.flink.api.common.functions.OpenContext;
import org.apache.flink.api.common.state.ValueState;
import org.apache.flink.api.common.state.ValueStateDescriptor;
import org.apache.flink.configuration.CheckpointingOptions;
import org.apache.flink.configuration.RestOptions;
import org.apache.flink.configuration.RestartStrategyOptions;
import org.apache.flink.streaming.api.datastream.DataStream;
import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;
import org.apache.flink.streaming.api.functions.KeyedProcessFunction;
import org.apache.flink.streaming.api.functions.sink.v2.DiscardingSink;
import org.apache.flink.streaming.api.functions.source.SourceFunction;
import org.apache.flink.util.Collector;

/**
 * Runs the job of checkpoints.py on Flink's MiniCluster.
 *
 * <p>Usage: Checkpoints DIRECTORY REST-PORT KEYS INTERVAL-S BUSY
 *
 * <p>The job writes to DIRECTORY/log in the same format as the job of checkpoints.py. When
 * DIRECTORY/fail exists, the job fails and writes the time of the failure to DIRECTORY/failed.
 */
public final class Checkpoints {
    private static final long STEP = 514_229;

    private Checkpoints() {}

    public static void main(String[] args) throws Exception {
        String directory = args[0];
        long keys = Long.parseLong(args[2]);
        var options = Harness.onLoopback();
        options.set(RestOptions.BIND_PORT, args[1]);
        options.set(RestOptions.PORT, Integer.parseInt(args[1]));
        options.set(RestartStrategyOptions.RESTART_STRATEGY, "fixed-delay");
        options.set(RestartStrategyOptions.RESTART_STRATEGY_FIXED_DELAY_ATTEMPTS, 10);
        options.set(RestartStrategyOptions.RESTART_STRATEGY_FIXED_DELAY_DELAY, Duration.ofMillis(1));
        options.set(CheckpointingOptions.CHECKPOINTS_DIRECTORY, "file://" + directory + "/checkpoints");
        var env = StreamExecutionEnvironment.createLocalEnvironment(1, options);
        env.getConfig().enableObjectReuse();
        long interval = (long) (1000 * Double.parseDouble(args[3]));
        if (interval > 0) {
            env.enableCheckpointing(interval);
        }
        DataStream<Long> records = Boolean.parseBoolean(args[4].toLowerCase())
                ? env.fromSequence(0, 1L << 60).map(number -> keyOf(number, keys))
                : env.addSource(new SlowSource(keys));
        records.keyBy(key -> key).process(new Count(directory)).sinkTo(new DiscardingSink<>());
        env.execute("checkpoints");
    }

    /** Maps the first {@code keys} numbers to distinct keys, and later numbers to random keys. */
    private static long keyOf(long number, long keys) {
        if (number < keys) {
            return number * STEP % keys;
        }
        long mixed = (number ^ (number >>> 30)) * 0xBF58476D1CE4E5B9L;
        mixed = (mixed ^ (mixed >>> 27)) * 0x94D049BB133111EBL;
        return Long.remainderUnsigned(mixed ^ (mixed >>> 31), keys);
    }

    /** Emits each key once, then 100 records per second. */
    public static final class SlowSource implements SourceFunction<Long> {
        private final long keys;
        private volatile boolean running = true;

        SlowSource(long keys) {
            this.keys = keys;
        }

        @Override
        public void run(SourceContext<Long> context) throws Exception {
            for (long number = 0; running; number++) {
                synchronized (context.getCheckpointLock()) {
                    context.collect(number < keys ? number * STEP % keys : 0);
                }
                if (number >= keys) {
                    Thread.sleep(10);
                }
            }
        }

        @Override
        public void cancel() {
            running = false;
        }
    }

    /** Counts the records per key and logs progress. */
    public static final class Count extends KeyedProcessFunction<Long, Long, Long> {
        private final String directory;
        private transient ValueState<Long> state;
        private transient PrintWriter log;
        private transient long recordCount;

        Count(String directory) {
            this.directory = directory;
        }

        @Override
        public void open(OpenContext context) throws Exception {
            state = getRuntimeContext().getState(new ValueStateDescriptor<>("count", Long.class));
            int attempt = getRuntimeContext().getTaskInfo().getAttemptNumber();
            log = new PrintWriter(new FileWriter(directory + "/log/" + attempt), true);
        }

        @Override
        public void processElement(Long key, Context context, Collector<Long> out) throws Exception {
            if (recordCount % 16384 == 0) {
                logProgress();
            }
            recordCount++;
            Long count = state.value();
            state.update(count == null ? 1 : count + 1);
        }

        private void logProgress() throws Exception {
            log.println(System.nanoTime() / 1e9 + " " + recordCount);
            if (Files.deleteIfExists(Path.of(directory, "fail"))) {
                Files.writeString(Path.of(directory, "failing"), "" + System.nanoTime() / 1e9);
                Files.move(Path.of(directory, "failing"), Path.of(directory, "failed"));
                throw new IllegalStateException("injected failure");
            }
        }
    }
}
