package horolog;

import com.fasterxml.jackson.databind.node.ObjectNode;
import java.nio.charset.StandardCharsets;
import java.sql.Connection;
import java.sql.PreparedStatement;
import java.sql.SQLException;
import java.time.Instant;
import java.time.temporal.ChronoUnit;
import java.util.Objects;
import java.util.StringJoiner;
import java.util.regex.Pattern;

/**
 * Enqueues tasks in the caller's database transaction, through the table of a SQL outbox bridge. Immutable; see
 * {@link Client#outbox}. It never commits or closes a connection.
 */
public final class Outbox {
    /** The kind of database. */
    public enum Dialect {
        /** The cast is needed because the driver binds a string as {@code varchar}. */
        POSTGRESQL("\"", "CAST(? AS json)"),
        /** MySQL and MariaDB. */
        MYSQL("`", "?"),
        SQLITE("\"", "?");

        private final String quote;
        private final String placeholder;

        Dialect(String quote, String placeholder) {
            this.quote = quote;
            this.placeholder = placeholder;
        }

        /** Quotes each part of a name as the bridge does, so that both mean the same table. */
        private String quote(String name) {
            StringJoiner quoted = new StringJoiner(".");
            for (String part : name.split("\\.", -1)) {
                if (part.isEmpty() || part.indexOf('\0') >= 0) {
                    throw new IllegalArgumentException("\"" + name + "\" is not a valid table or column name");
                }
                quoted.add(quote + part.replace(quote, quote + quote) + quote);
            }
            return quoted.toString();
        }
    }

    /** The bridge would store any other id in an escaped form. */
    private static final Pattern ID = Pattern.compile("[A-Za-z0-9._~:-]{1,128}");

    private final Dialect dialect;
    private final PayloadCodec codec;
    private final String table;
    private final String column;
    private final String insert;

    Outbox(Dialect dialect, PayloadCodec codec, String table, String column) {
        this.dialect = Objects.requireNonNull(dialect, "dialect");
        this.codec = codec;
        this.table = table;
        this.column = column;
        this.insert = "INSERT INTO %s (%s) VALUES (%s)"
                .formatted(dialect.quote(table), dialect.quote(column), dialect.placeholder);
    }

    /** Returns a copy for this table, optionally {@code schema.table}; {@code outbox} by default. */
    public Outbox withTable(String table) {
        return new Outbox(dialect, codec, table, column);
    }

    /** Returns a copy for this payload column; {@code payload} by default. */
    public Outbox withColumn(String column) {
        return new Outbox(dialect, codec, table, column);
    }

    /** Inserts a typed task and returns its id. */
    public <P> String enqueue(Connection connection, TaskDefinition<P> definition, P payload) throws SQLException {
        return submit(connection, definition.submission(payload));
    }

    /** Inserts a typed task with options that override the definition's, and returns its id. */
    public <P> String enqueue(Connection connection, TaskDefinition<P> definition, P payload, TaskOptions options)
            throws SQLException {
        return submit(connection, definition.submission(payload, options));
    }

    /** Inserts a task and returns its id. A delay counts from now, not from when the bridge reads the row. */
    public String submit(Connection connection, Submission task) throws SQLException {
        if (task.delay != null && task.dueAt != null) {
            throw new IllegalArgumentException("a task has either a due time or a delay");
        }
        ObjectNode row = task.toJson(codec);
        String id = row.get("id").asText();
        if (!ID.matcher(id).matches()) {
            throw new IllegalArgumentException("the outbox needs an id that matches " + ID + ", not \"" + id + "\"");
        }
        if (task.delay != null) {
            Instant due = Instant.now().plus(task.delay).truncatedTo(ChronoUnit.MILLIS);
            row.put("due_at", due.toString()).remove("delay");
        }
        try (PreparedStatement statement = connection.prepareStatement(insert)) {
            statement.setString(1, new String(Json.bytes(row), StandardCharsets.UTF_8));
            statement.executeUpdate();
        }
        return id;
    }
}
