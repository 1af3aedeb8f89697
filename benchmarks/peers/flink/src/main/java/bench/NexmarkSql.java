package bench;

import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.lang.management.ManagementFactory;
import java.math.BigDecimal;
import java.time.LocalDateTime;
import java.time.format.DateTimeFormatter;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import org.apache.flink.configuration.Configuration;
import org.apache.flink.shaded.jackson2.com.fasterxml.jackson.databind.JsonNode;
import org.apache.flink.shaded.jackson2.com.fasterxml.jackson.databind.ObjectMapper;
import org.apache.flink.table.annotation.DataTypeHint;
import org.apache.flink.table.api.TableEnvironment;
import org.apache.flink.table.api.TableResult;
import org.apache.flink.table.data.StringData;
import org.apache.flink.table.functions.ScalarFunction;
import org.apache.flink.types.Row;

/**
 * Runs the jobs of benchmarks/nexmark_sql on Flink's MiniCluster, in one JVM.
 *
 * <p>Usage: NexmarkSql TIMEOUT_SECONDS
 *
 * <p>Each input line is a JSON object with the attributes of {@code Job} in engines.py. Each output
 * line is a JSON object with "changes" or "error", and "cpu", the CPU seconds of the process without
 * the JIT compiler and the main thread, which runs the planner.
 */
public final class NexmarkSql {
    private static final DateTimeFormatter TIMESTAMP =
            DateTimeFormatter.ofPattern("yyyy-MM-dd HH:mm:ss.SSS");

    /** The function of q14. Like the benchmark's own, it avoids the conversion to String. */
    public static final class CountChar extends ScalarFunction {
        public long eval(
                @DataTypeHint("STRING") StringData text, @DataTypeHint("STRING") StringData letter) {
            byte target = letter.toBytes()[0];
            long count = 0;
            for (byte value : text.toBytes()) {
                count += value == target ? 1 : 0;
            }
            return count;
        }
    }

    private NexmarkSql() {}

    public static void main(String[] args) throws Exception {
        var json = new ObjectMapper();
        var input = new BufferedReader(new InputStreamReader(System.in));
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            var reply = new HashMap<String, Object>();
            // A job must not pay for collecting the state of the previous job.
            System.gc();
            double start = cpuSeconds();
            try {
                reply.put("changes", execute(json.readTree(line), Long.parseLong(args[0])));
            } catch (Exception | AssertionError error) {
                Throwable cause = error;
                while (cause.getCause() != null) {
                    cause = cause.getCause();
                }
                reply.put("error", cause.toString());
            }
            reply.put("cpu", cpuSeconds() - start);
            System.out.println(json.writeValueAsString(reply));
        }
        System.exit(0);
    }

    private static List<Object> execute(JsonNode request, long timeoutSeconds) throws Exception {
        var settings = new Configuration();
        request.get("settings").fields()
                .forEachRemaining(entry -> settings.setString(entry.getKey(), entry.getValue().asText()));
        var tables = TableEnvironment.create(settings);
        tables.createTemporarySystemFunction("count_char", CountChar.class);
        TableResult result = null;
        boolean isSelect = false;
        for (JsonNode statement : request.get("statements")) {
            result = tables.executeSql(statement.asText());
            isSelect = !statement.asText().toUpperCase().startsWith("INSERT");
        }
        var job = result.getJobClient().orElseThrow();
        var timeout = CompletableFuture.runAsync(
                job::cancel, CompletableFuture.delayedExecutor(timeoutSeconds, TimeUnit.SECONDS));
        try {
            if (isSelect) {
                return changes(result, request.get("stop_total").asLong());
            }
            result.await();
            return List.of();
        } finally {
            timeout.cancel(false);
        }
    }

    private static List<Object> changes(TableResult result, long stopTotal) throws Exception {
        var changes = new ArrayList<Object>();
        long total = 0;
        try (var rows = result.collect()) {
            while ((stopTotal == 0 || total < stopTotal) && rows.hasNext()) {
                Row row = rows.next();
                changes.add(List.of(row.getKind().shortString(), values(row)));
                total += stopTotal == 0 ? 0 : (Long) row.getField(1);
            }
        }
        return changes;
    }

    private static List<Object> values(Row row) {
        var values = new ArrayList<Object>();
        for (int i = 0; i < row.getArity(); i++) {
            Object value = row.getField(i);
            if (value instanceof LocalDateTime time) {
                value = TIMESTAMP.format(time);
            } else if (value instanceof BigDecimal number) {
                value = number.toPlainString();
            }
            values.add(value);
        }
        return values;
    }

    private static double cpuSeconds() throws IOException {
        return Harness.cpuSeconds() - ManagementFactory.getThreadMXBean().getCurrentThreadCpuTime() / 1e9;
    }
}
