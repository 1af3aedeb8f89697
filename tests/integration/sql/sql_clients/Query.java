import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.ResultSet;
import java.sql.ResultSetMetaData;
import java.sql.SQLException;
import java.sql.Statement;

/**
 * Executes statements against a JDBC URL and prints each result as tab-separated lines: column
 * names and types first, then the rows.
 */
public class Query {
    public static void main(String[] arguments) throws Exception {
        try (Connection connection = DriverManager.getConnection(arguments[0]);
                Statement statement = connection.createStatement()) {
            for (int i = 1; i < arguments.length; i++) {
                try {
                    if (statement.execute(arguments[i])) {
                        print(statement.getResultSet());
                    }
                } catch (SQLException | RuntimeException error) {
                    Throwable cause = error;
                    while (cause.getCause() != null) {
                        cause = cause.getCause();
                    }
                    System.out.println("error: " + cause.getMessage());
                }
            }
            System.out.println(connection.getCatalog() + "." + connection.getSchema());
        }
    }

    private static void print(ResultSet rows) throws SQLException {
        ResultSetMetaData columns = rows.getMetaData();
        StringBuilder line = new StringBuilder();
        for (int i = 1; i <= columns.getColumnCount(); i++) {
            line.append(i > 1 ? "\t" : "").append(columns.getColumnName(i)).append(' ').append(columns.getColumnTypeName(i));
        }
        System.out.println(line);
        while (rows.next()) {
            line.setLength(0);
            for (int i = 1; i <= columns.getColumnCount(); i++) {
                line.append(i > 1 ? "\t" : "").append(rows.getObject(i));
            }
            System.out.println(line);
        }
        rows.close();
    }
}
