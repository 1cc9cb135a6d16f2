import java.sql.Connection;
import java.sql.DatabaseMetaData;
import java.sql.Date;
import java.sql.DriverManager;
import java.sql.PreparedStatement;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.util.ArrayList;
import java.util.List;

/** Prints what JDBC reports about the tables, one call per line: Metadata.java URL */
class Metadata {
    static void print(String call, ResultSet rows, String... columns) throws SQLException {
        List<String> values = new ArrayList<>();
        while (rows.next()) {
            for (String column : columns) {
                values.add(rows.getString(column));
            }
        }
        System.out.println(call + "=" + String.join(",", values));
    }

    public static void main(String[] arguments) throws SQLException {
        String table = "listing_sales";
        try (Connection db = DriverManager.getConnection(arguments[0], "postgres", "")) {
            DatabaseMetaData meta = db.getMetaData();
            String[] kinds = {"TABLE", "VIEW"};
            print("catalogs", meta.getCatalogs(), "TABLE_CAT");
            print("schemas", meta.getSchemas(null, "pub%"), "TABLE_SCHEM");
            print("tables", meta.getTables(null, "public", "%", kinds), "TABLE_NAME");
            ResultSet columns = meta.getColumns(null, "public", table, "%");
            print("columns", columns, "COLUMN_NAME", "TYPE_NAME");
            print("keys", meta.getPrimaryKeys(null, "public", table), "COLUMN_NAME");
            print("references", meta.getImportedKeys(null, "public", table), "FK_NAME");
            print("indexes", meta.getIndexInfo(null, "public", table, false, true), "INDEX_NAME");
            print("functions", meta.getFunctions(null, "public", "%"), "FUNCTION_NAME");
            print("privileges", meta.getTablePrivileges(null, "public", table), "PRIVILEGE");
            print("types", meta.getTypeInfo(), "TYPE_NAME");
            System.out.println("keywords=" + meta.getSQLKeywords());

            // With a fetch size, the driver reads a portal in parts.
            db.setAutoCommit(false);
            PreparedStatement query = db.prepareStatement(
                "SELECT id, round(close_price::numeric / 7, 2) AS part FROM listing_sales"
                    + " WHERE zip = ANY(?) AND day > ? ORDER BY id LIMIT ?");
            query.setArray(1, db.createArrayOf("text", new String[] {"98101", "98102"}));
            query.setDate(2, Date.valueOf("2026-01-15"));
            query.setInt(3, 5);
            query.setFetchSize(2);
            print("rows", query.executeQuery(), "id", "part");
        }
    }
}
