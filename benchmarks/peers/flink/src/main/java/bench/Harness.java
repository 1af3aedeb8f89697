package bench;

import java.io.IOException;
import java.lang.management.ManagementFactory;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Map;
import org.apache.flink.configuration.Configuration;

/**
 * Runs and measures jobs on Flink's MiniCluster, in one JVM.
 *
 * <p>Arguments: JOB FILE REPEATS TINY, or print JOB FILE
 *
 * <p>Prints one line per run with the wall time and the CPU time in seconds, excluding the JIT
 * compiler. TINY is a file of a few lines, which measures the fixed overhead of a job.
 */
final class Harness {
    private static final double CLOCK_TICKS_PER_SECOND = 100;

    private Harness() {}

    /** Builds and executes a job at parallelism 1, and prints or discards its results. */
    interface Job {
        void run(String name, String file, boolean print) throws Exception;
    }

    /** Runs a job as the command line specifies, and exits. */
    static void launch(String[] args, Job job) throws Exception {
        if (args[0].equals("print")) {
            job.run(args[1], args[2], true);
            System.exit(0);
        }
        for (int i = 0; i < Integer.parseInt(args[2]); i++) {
            for (String file : new String[] {args[1], args[3]}) {
                double cpu = cpuSeconds();
                long wall = System.nanoTime();
                job.run(args[0], file, false);
                System.out.println("{\"wall\": " + (System.nanoTime() - wall) / 1e9
                        + ", \"cpu\": " + (cpuSeconds() - cpu) + "}");
            }
        }
        System.exit(0);
    }

    /** Returns a configuration whose servers listen on the loopback interface. */
    static Configuration onLoopback() {
        return Configuration.fromMap(Map.of(
                "rest.bind-address", "127.0.0.1",
                "jobmanager.bind-host", "127.0.0.1",
                "taskmanager.bind-host", "127.0.0.1"));
    }

    /** Returns the CPU time of this process, less that of the JIT compiler's threads. */
    static double cpuSeconds() throws IOException {
        var system = (com.sun.management.OperatingSystemMXBean)
                ManagementFactory.getOperatingSystemMXBean();
        double seconds = system.getProcessCpuTime() / 1e9;
        try (var threads = Files.newDirectoryStream(Path.of("/proc/self/task"))) {
            for (Path thread : threads) {
                seconds -= compilerSeconds(thread);
            }
        }
        return seconds;
    }

    private static double compilerSeconds(Path thread) {
        String stat;
        try {
            stat = Files.readString(thread.resolve("stat"));
        } catch (IOException threadExited) {
            return 0;
        }
        if (!stat.contains("CompilerThre")) {
            return 0;
        }
        String[] fields = stat.substring(stat.lastIndexOf(')') + 2).split(" ");
        return (Long.parseLong(fields[11]) + Long.parseLong(fields[12])) / CLOCK_TICKS_PER_SECOND;
    }
}
