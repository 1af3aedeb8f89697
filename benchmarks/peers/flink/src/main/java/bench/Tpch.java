package bench;

import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.time.LocalDate;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import org.apache.flink.configuration.Configuration;
import org.apache.flink.shaded.jackson2.com.fasterxml.jackson.databind.JsonNode;
import org.apache.flink.shaded.jackson2.com.fasterxml.jackson.databind.ObjectMapper;
import org.apache.flink.table.api.TableEnvironment;
import org.apache.flink.table.api.TableResult;
import org.apache.flink.types.Row;

/**
 * Runs queries in batch mode at parallelism 1 on Flink's MiniCluster, in one JVM.
 *
 * <p>Usage: Tpch TIMEOUT_SECONDS
 *
 * <p>Each input line is a JSON object with "settings" and "statements", of which the last is the
 * query. Each output line is a JSON object with "rows" or "error", and "cpu", the CPU seconds of the
 * process without the JIT compiler. The planner reads row counts and column statistics from the
 * footers of the Parquet files.
 */
public final class Tpch {
    private static final Map<String, String> SETTINGS = Map.of(
            "execution.runtime-mode", "batch",
            "parallelism.default", "1",
            "execution.batch.adaptive.auto-parallelism.enabled", "false",
            "pipeline.object-reuse", "true",
            "taskmanager.memory.managed.size", "1g",
            "table.optimizer.source.report-statistics-enabled", "true",
            "rest.bind-address", "127.0.0.1",
            "jobmanager.bind-host", "127.0.0.1",
            "taskmanager.bind-host", "127.0.0.1");

    private Tpch() {}

    public static void main(String[] args) throws Exception {
        var json = new ObjectMapper();
        var input = new BufferedReader(new InputStreamReader(System.in));
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            var reply = new HashMap<String, Object>();
            double start = Harness.cpuSeconds();
            try {
                reply.put("rows", execute(json.readTree(line), Long.parseLong(args[0])));
            } catch (Exception | AssertionError error) {
                Throwable cause = error;
                while (cause.getCause() != null) {
                    cause = cause.getCause();
                }
                reply.put("error", cause.toString().lines().findFirst().orElse(""));
            }
            reply.put("cpu", Harness.cpuSeconds() - start);
            System.out.println(json.writeValueAsString(reply));
        }
        System.exit(0);
    }

    private static List<List<Object>> execute(JsonNode request, long timeoutSeconds) throws Exception {
        var settings = Configuration.fromMap(SETTINGS);
        request.get("settings").fields()
                .forEachRemaining(entry -> settings.setString(entry.getKey(), entry.getValue().asText()));
        var tables = TableEnvironment.create(settings);
        TableResult result = null;
        for (JsonNode statement : request.get("statements")) {
            result = tables.executeSql(statement.asText());
        }
        var job = result.getJobClient().orElseThrow();
        var timeout = CompletableFuture.runAsync(
                job::cancel, CompletableFuture.delayedExecutor(timeoutSeconds, TimeUnit.SECONDS));
        var rows = new ArrayList<List<Object>>();
        try (var iterator = result.collect()) {
            iterator.forEachRemaining(row -> rows.add(values(row)));
        } finally {
            timeout.cancel(false);
        }
        return rows;
    }

    private static List<Object> values(Row row) {
        var values = new ArrayList<Object>();
        for (int i = 0; i < row.getArity(); i++) {
            Object value = row.getField(i);
            values.add(value instanceof LocalDate ? value.toString() : value);
        }
        return values;
    }
}
