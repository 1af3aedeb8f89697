import com.fasterxml.jackson.core.json.JsonWriteFeature;
import com.fasterxml.jackson.databind.json.JsonMapper;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.math.BigDecimal;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.time.Instant;
import java.time.LocalDate;
import java.time.LocalDateTime;
import java.time.LocalTime;
import java.time.OffsetDateTime;
import java.time.ZoneOffset;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.HexFormat;
import java.util.List;
import org.apache.hadoop.conf.Configuration;
import org.apache.iceberg.BaseTable;
import org.apache.iceberg.Files;
import org.apache.iceberg.StaticTableOperations;
import org.apache.iceberg.data.IcebergGenerics;
import org.apache.iceberg.hadoop.HadoopFileIO;
import org.apache.iceberg.io.FileIO;
import org.apache.iceberg.io.InputFile;
import org.apache.iceberg.io.OutputFile;
import org.apache.iceberg.util.ByteBuffers;

/**
 * Reads Iceberg tables. Each input line has a metadata file, a snapshot ID or "current", and column
 * names, separated by tabs. The response is one line: a JSON list of rows, or an error. See
 * lake_readers.py.
 */
public class IcebergRows {
    public static void main(String[] arguments) throws Exception {
        var answers = new PrintStream(System.out, true, StandardCharsets.UTF_8);
        var requests = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        var json = JsonMapper.builder().disable(JsonWriteFeature.WRITE_NAN_AS_STRINGS).build();
        for (String request; (request = requests.readLine()) != null; ) {
            var words = Arrays.asList(request.split("\t"));
            try {
                var rows = read(words.get(0), words.get(1), words.subList(2, words.size()));
                answers.println(json.writeValueAsString(rows));
            } catch (Exception error) {
                error.printStackTrace();
                answers.println("error: " + error.toString().replace('\n', ' '));
            }
        }
        System.exit(0);
    }

    static List<Object> read(String metadata, String snapshot, List<String> columns) throws Exception {
        FileIO files = metadata.startsWith("hdfs:") ? new HadoopFileIO(new Configuration()) : new LocalFiles();
        var table = new BaseTable(new StaticTableOperations(metadata, files), "table");
        var rows = new ArrayList<Object>();
        var scan = IcebergGenerics.read(table);
        if (!snapshot.equals("current")) scan = scan.useSnapshot(Long.parseLong(snapshot));
        try (var records = scan.select(columns).build()) {
            for (var record : records) {
                rows.add(columns.stream().map(column -> plain(record.getField(column))).toList());
            }
        }
        return rows;
    }

    /** Converts a value in the same way as `plain` in lake_readers.py. */
    static Object plain(Object value) {
        if (value instanceof Float number) return number.doubleValue();
        if (value instanceof BigDecimal number) return number.toPlainString();
        if (value instanceof ByteBuffer bytes) return plain(ByteBuffers.toByteArray(bytes));
        if (value instanceof byte[] bytes) return HexFormat.of().formatHex(bytes);
        if (value instanceof LocalDate date) return date.toEpochDay();
        if (value instanceof LocalTime time) return time.toNanoOfDay() / 1_000;
        if (value instanceof LocalDateTime time) return micros(time.toInstant(ZoneOffset.UTC));
        if (value instanceof OffsetDateTime time) return micros(time.toInstant());
        if (value instanceof List<?> items) return items.stream().map(IcebergRows::plain).toList();
        return value;
    }

    static long micros(Instant instant) {
        return instant.getEpochSecond() * 1_000_000 + instant.getNano() / 1_000;
    }

    /** Read-only access to local files. */
    static class LocalFiles implements FileIO {
        public InputFile newInputFile(String path) {
            return Files.localInput(path.replaceFirst("^file:(//)?", ""));
        }

        public OutputFile newOutputFile(String path) {
            throw new UnsupportedOperationException();
        }

        public void deleteFile(String path) {
            throw new UnsupportedOperationException();
        }
    }
}
