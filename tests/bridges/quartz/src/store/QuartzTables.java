package store;

import java.sql.Connection;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.sql.Statement;
import javax.sql.DataSource;
import org.springframework.core.io.ClassPathResource;
import org.springframework.core.io.support.EncodedResource;
import org.springframework.jdbc.datasource.init.ScriptUtils;

/** Creates Quartz's tables in MariaDB from the script in the Quartz jar. */
public final class QuartzTables {
    private static final String SCRIPT = "org/quartz/impl/jdbcjobstore/tables_mysql_innodb.sql";

    private QuartzTables() {}

    /** The script drops existing tables, so a lock keeps programs that start together from running it twice. */
    public static void createIfMissing(DataSource database) {
        try (Connection connection = database.getConnection();
                Statement statement = connection.createStatement()) {
            if (!hasRow(statement, "SELECT 1 FROM DUAL WHERE GET_LOCK('quartz-tables', 600)")) {
                throw new IllegalStateException("timed out waiting for another program to create Quartz's tables");
            }
            try {
                if (!hasRow(statement, "SHOW TABLES LIKE 'QRTZ_LOCKS'")) {
                    // The script names no character set, and MariaDB's default cannot store Chinese.
                    statement.execute("ALTER DATABASE CHARACTER SET utf8mb4");
                    EncodedResource script = new EncodedResource(new ClassPathResource(SCRIPT));
                    ScriptUtils.executeSqlScript(connection, script, false, false, "#", ";", "/*", "*/");
                }
            } finally {
                statement.execute("DO RELEASE_LOCK('quartz-tables')");
            }
        } catch (SQLException e) {
            throw new IllegalStateException("cannot create Quartz's tables", e);
        }
    }

    private static boolean hasRow(Statement statement, String query) throws SQLException {
        try (ResultSet rows = statement.executeQuery(query)) {
            return rows.next();
        }
    }
}
