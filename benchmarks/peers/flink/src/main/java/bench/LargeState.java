package bench;

import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.concurrent.ThreadLocalRandom;
import org.apache.flink.api.common.functions.OpenContext;
import org.apache.flink.api.common.state.ValueState;
import org.apache.flink.api.common.state.ValueStateDescriptor;
import org.apache.flink.api.common.typeinfo.Types;
import org.apache.flink.api.java.tuple.Tuple3;
import org.apache.flink.configuration.GlobalConfiguration;
import org.apache.flink.runtime.entrypoint.StandaloneSessionClusterEntrypoint;
import org.apache.flink.runtime.taskexecutor.TaskManagerRunner;
import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;
import org.apache.flink.streaming.api.functions.KeyedProcessFunction;
import org.apache.flink.streaming.api.functions.sink.v2.DiscardingSink;
import org.apache.flink.streaming.api.functions.source.SourceFunction;
import org.apache.flink.util.Collector;

/**
 * Runs a process of a standalone cluster, or submits the job of large_state/job.py to that cluster.
 *
 * <p>Usage: LargeState (jobmanager | taskmanager) CONF-DIR, or LargeState job CONF-DIR CONTROL KEYS
 *
 * <p>In addition to the control files of job.py, CONTROL/fail-PID makes the task in that process
 * throw an exception.
 */
public final class LargeState {
    private static final int VALUE_BYTES = 1_000;
    private static final int CHURN_STEP = 100;
    private static final int SAMPLE_STEP = 101;
    private static final long WRITE = 0;
    private static final long READ = 1;
    private static final long FINISH = 2;

    private LargeState() {}

    public static void main(String[] args) throws Exception {
        String[] configuration = {"--configDir", args[1]};
        switch (args[0]) {
            case "jobmanager" -> StandaloneSessionClusterEntrypoint.main(configuration);
            case "taskmanager" -> TaskManagerRunner.main(configuration);
            default -> submit(args[1], args[2], Long.parseLong(args[3]));
        }
    }

    private static void submit(String confDir, String control, long keys) throws Exception {
        var env = new StreamExecutionEnvironment(GlobalConfiguration.loadConfiguration(confDir));
        env.addSource(new Commands(control, keys))
                .keyBy(command -> command.f0, Types.LONG)
                .process(new Store(control))
                .sinkTo(new DiscardingSink<>());
        System.out.println(env.executeAsync("large state").getJobID());
        System.exit(0);
    }

    /** Emits (key, operation, round) for the requested rounds. */
    public static final class Commands implements SourceFunction<Tuple3<Long, Long, Long>> {
        private final String control;
        private final long keys;
        private volatile boolean running = true;
        private transient SourceContext<Tuple3<Long, Long, Long>> context;

        Commands(String control, long keys) {
            this.control = control;
            this.keys = keys;
        }

        @Override
        public void run(SourceContext<Tuple3<Long, Long, Long>> context) throws Exception {
            this.context = context;
            while (running) {
                try (var requests = Files.newDirectoryStream(Path.of(control), "request-*")) {
                    for (Path request : requests) {
                        String name = request.getFileName().toString().replace("request-", "");
                        Files.move(request, Path.of(control, "round-" + name));
                        runRound(name);
                    }
                }
                if (Files.exists(Path.of(control, "round-0"))) {
                    read(ThreadLocalRandom.current().nextLong(keys));
                }
                Thread.sleep(10);
            }
        }

        private void runRound(String name) {
            if (name.equals("read")) {
                for (long key = 0; key < keys; key += SAMPLE_STEP) {
                    read(key);
                }
            } else {
                long round = Long.parseLong(name);
                for (long key = round; key < keys; key += round == 0 ? 1 : CHURN_STEP) {
                    emit(key, WRITE, round);
                }
            }
            for (long key = 0; key < CHURN_STEP; key++) {
                emit(key, FINISH, 0);
            }
        }

        private void read(long key) {
            long round = key % CHURN_STEP;
            emit(key, READ, Files.exists(Path.of(control, "round-" + round)) ? round : 0);
        }

        private void emit(long key, long operation, long round) {
            synchronized (context.getCheckpointLock()) {
                context.collect(Tuple3.of(key, operation, round));
            }
        }

        @Override
        public void cancel() {
            running = false;
        }
    }

    /** Stores one incompressible value per key. */
    public static final class Store
            extends KeyedProcessFunction<Long, Tuple3<Long, Long, Long>, Long> {
        private final String control;
        private transient ValueState<byte[]> value;
        private transient int index;
        private transient boolean hasStarted;

        Store(String control) {
            this.control = control;
        }

        @Override
        public void open(OpenContext context) {
            value = getRuntimeContext().getState(new ValueStateDescriptor<>("value", byte[].class));
            index = getRuntimeContext().getTaskInfo().getIndexOfThisSubtask();
        }

        @Override
        public void processElement(
                Tuple3<Long, Long, Long> command, Context context, Collector<Long> out)
                throws Exception {
            long pid = ProcessHandle.current().pid();
            if (command.f1 == WRITE) {
                byte[] data = new byte[VALUE_BYTES];
                ThreadLocalRandom.current().nextBytes(data);
                ByteBuffer.wrap(data).putLong(command.f0).putLong(command.f2);
                value.update(data);
            } else if (command.f1 == FINISH) {
                Files.writeString(Path.of(control, "done-" + index), "");
            } else if (Files.deleteIfExists(Path.of(control, "fail-" + pid))) {
                throw new IllegalStateException("injected failure");
            } else if (!hasHeader(value.value(), command.f0, command.f2)) {
                Files.writeString(Path.of(control, "wrong"), "");
            }
            if (!hasStarted) {
                hasStarted = true;
                Files.writeString(Path.of(control, "running-" + index), "" + pid);
            }
        }

        private static boolean hasHeader(byte[] data, long key, long round) {
            return data != null
                    && ByteBuffer.wrap(data).getLong(0) == key
                    && ByteBuffer.wrap(data).getLong(Long.BYTES) == round;
        }
    }
}
