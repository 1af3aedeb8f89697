import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.ArrayList;
import org.apache.hadoop.conf.Configuration;
import org.apache.iceberg.FileFormat;
import org.apache.iceberg.catalog.TableIdentifier;
import org.apache.iceberg.data.GenericAppenderFactory;
import org.apache.iceberg.data.GenericRecord;
import org.apache.iceberg.data.IcebergGenerics;
import org.apache.iceberg.hadoop.HadoopCatalog;
import org.apache.iceberg.io.OutputFileFactory;

/**
 * Uses the table sales.orders of a Hadoop catalog, whose warehouse is the argument. For each number
 * on the input, commits a row with that ID. At the end of the input, prints all IDs in the table.
 */
public class IcebergAppends {
    public static void main(String[] arguments) throws Exception {
        var catalog = new HadoopCatalog(new Configuration(), arguments[0]);
        var table = catalog.loadTable(TableIdentifier.of("sales", "orders"));
        var files = OutputFileFactory.builderFor(table, 0, 0).build();
        var writers = new GenericAppenderFactory(table.schema());
        var input = new BufferedReader(new InputStreamReader(System.in));
        for (String line; (line = input.readLine()) != null; ) {
            var writer = writers.newDataWriter(files.newOutputFile(), FileFormat.PARQUET, null);
            try (writer) {
                writer.write(GenericRecord.create(table.schema()).copy("id", Long.valueOf(line)));
            }
            table.newAppend().appendFile(writer.toDataFile()).commit();
            System.out.println(line);
        }
        table.refresh();
        var ids = new ArrayList<Object>();
        try (var records = IcebergGenerics.read(table).build()) {
            records.forEach(record -> ids.add(record.getField("id")));
        }
        System.out.println(ids);
        System.exit(0);
    }
}
