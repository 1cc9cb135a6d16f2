// Reads a file of Debezium events with Flink SQL, configured as in docs/kafka.md, and prints the
// resulting table.

import java.util.TreeSet;
import org.apache.flink.configuration.Configuration;
import org.apache.flink.table.api.TableEnvironment;
import org.apache.flink.types.Row;
import org.apache.flink.types.RowKind;

public class ReadDebezium {
    public static void main(String[] args) throws Exception {
        var settings = new Configuration();
        settings.setString("parallelism.default", "1");
        settings.setString("rest.bind-address", "127.0.0.1");
        settings.setString("jobmanager.bind-host", "127.0.0.1");
        settings.setString("table.exec.source.cdc-events-duplicate", "true");
        var flink = TableEnvironment.create(settings);
        flink.executeSql("""
            CREATE TABLE listings (
              ListingKey STRING PRIMARY KEY NOT ENFORCED, PostalCode STRING, ListPrice BIGINT
            ) WITH ('connector' = 'filesystem', 'format' = 'debezium-json', 'path' = '%s')
            """.formatted(args[0]));
        var query = "SELECT PostalCode, COUNT(*), SUM(ListPrice) FROM listings GROUP BY PostalCode";
        var table = new TreeSet<String>();
        for (var changes = flink.executeSql(query).collect(); changes.hasNext(); ) {
            Row row = changes.next();
            var text = row.getField(0) + " " + row.getField(1) + " " + row.getField(2);
            if (row.getKind() == RowKind.INSERT || row.getKind() == RowKind.UPDATE_AFTER) {
                table.add(text);
            } else {
                table.remove(text);
            }
        }
        table.forEach(System.out::println);
        System.exit(0);
    }
}
