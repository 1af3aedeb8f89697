import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import org.apache.spark.sql.SparkSession;

/**
 * Executes each input line as a Spark SQL statement and prints one line in response: a JSON list
 * of rows, or an error. See spark.py.
 */
public class SparkSql {
    public static void main(String[] arguments) throws Exception {
        var answers = new java.io.PrintStream(System.out, true, StandardCharsets.UTF_8);
        System.setOut(System.err);  // some commands print status messages
        var statements = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        try (var session = SparkSession.builder().getOrCreate()) {
            session.sparkContext().setLogLevel("WARN");
            for (String statement; (statement = statements.readLine()) != null; ) {
                try {
                    var rows = session.sql(statement).collectAsList().stream().map(row -> row.json());
                    answers.println(rows.toList());
                } catch (Exception error) {
                    error.printStackTrace();
                    answers.println("error: " + error.toString().replace('\n', ' '));
                }
            }
        }
        System.exit(0);
    }
}
