package bench;

import com.zaxxer.hikari.HikariDataSource;
import java.sql.Connection;
import java.sql.SQLException;
import java.sql.Statement;
import javax.sql.DataSource;

/** The connection pool of the products that use PostgreSQL. */
final class Database {
    /** One for each caller or worker thread, and a few for polling and housekeeping. */
    static final int CONNECTIONS = 68;

    private Database() {}

    static DataSource open(String schema) throws SQLException {
        HikariDataSource pool = new HikariDataSource();
        pool.setJdbcUrl("jdbc:postgresql://127.0.0.1:%s/postgres?user=postgres&sslmode=disable"
                .formatted(System.getenv("POSTGRESQL_PORT")));
        pool.setMaximumPoolSize(CONNECTIONS);
        try (Connection connection = pool.getConnection();
                Statement statement = connection.createStatement()) {
            statement.execute(schema);
        }
        return pool;
    }
}
