package bench;

import java.lang.management.ManagementFactory;
import java.nio.file.Files;
import java.nio.file.Path;
import org.apache.flink.table.api.EnvironmentSettings;
import org.apache.flink.table.api.TableEnvironment;

/**
 * Runs SQL statements on Flink's MiniCluster, in one JVM.
 *
 * <p>Usage: Sql STATEMENTS PARALLELISM FILE REPEATS TINY
 *
 * <p>STATEMENTS is a file of semicolon-terminated statements, in which {file} is replaced with the
 * input path. The last statement is an INSERT, or a SELECT that runs until its first row. The
 * output has the same format as that of Bench.
 */
public final class Sql {
    private Sql() {}

    public static void main(String[] args) throws Exception {
        String[] statements = Files.readString(Path.of(args[0])).split(";");
        for (int i = 0; i < Integer.parseInt(args[3]); i++) {
            report("run", statements, args[1], args[2]);
            report("tiny", statements, args[1], args[4]);
        }
        System.exit(0);
    }

    private static void report(String label, String[] statements, String parallelism, String file)
            throws Exception {
        var system = (com.sun.management.OperatingSystemMXBean)
                ManagementFactory.getOperatingSystemMXBean();
        long cpu = system.getProcessCpuTime();
        long wall = System.nanoTime();
        var tableEnv = TableEnvironment.create(EnvironmentSettings.inStreamingMode());
        tableEnv.getConfig().set("parallelism.default", parallelism);
        tableEnv.getConfig().set("pipeline.object-reuse", "true");
        for (String statement : statements) {
            if (statement.isBlank()) {
                continue;
            }
            var result = tableEnv.executeSql(statement.replace("{file}", file));
            if (statement.strip().startsWith("SELECT")) {
                try (var rows = result.collect()) {
                    rows.next();
                }
            } else {
                result.await();
            }
        }
        System.out.printf(
                "{\"what\": \"%s\", \"wall\": %.4f, \"cpu\": %.4f}%n",
                label, (System.nanoTime() - wall) / 1e9, (system.getProcessCpuTime() - cpu) / 1e9);
    }
}
