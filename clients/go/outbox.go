package horolog

import (
	"cmp"
	"context"
	"database/sql"
	"fmt"
	"regexp"
	"strings"
	"time"
)

// outboxID matches the ids that the bridge stores without escaping them.
var outboxID = regexp.MustCompile(`^[A-Za-z0-9._~:-]{1,128}$`)

// Dialect is the SQL dialect of an Outbox.
type Dialect string

// The supported dialects. MySQL includes MariaDB.
const (
	PostgreSQL Dialect = "postgres"
	MySQL      Dialect = "mysql"
	SQLite     Dialect = "sqlite"
)

// Outbox is the table that a sql-outbox bridge reads.
type Outbox struct {
	Dialect Dialect
	// Table may be qualified with a schema; "outbox" if empty. Names are quoted, as the bridge quotes them.
	Table string
	// PayloadColumn is "payload" if empty.
	PayloadColumn string
}

// Execer runs a statement. *sql.Tx, *sql.DB and *sql.Conn implement it, and ExecFunc adapts other drivers.
type Execer interface {
	ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error)
}

// ExecFunc adapts the Exec method of a driver that does not use database/sql. With pgx, pass ExecFunc(tx.Exec).
func ExecFunc[R any](exec func(ctx context.Context, query string, args ...any) (R, error)) Execer {
	return execFunc[R](exec)
}

type execFunc[R any] func(ctx context.Context, query string, args ...any) (R, error)

func (f execFunc[R]) ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error) {
	_, err := f(ctx, query, args...)
	return nil, err
}

// Insert adds the task to the outbox and returns its id. The task exists exactly if the transaction commits. A Delay
// counts from now, by this machine's clock.
func (o Outbox) Insert(ctx context.Context, tx Execer, task Submission) (string, error) {
	statement, err := o.statement()
	if err != nil {
		return "", err
	}
	if task.ID == "" {
		if task.Replace == "always" {
			return "", invalidf("an upsert needs an id")
		}
		task.ID = newID()
	}
	if !outboxID.MatchString(task.ID) {
		return "", invalidf("the outbox needs an id that matches %v, not %q", outboxID, task.ID)
	}
	if task.Delay != 0 {
		if !task.DueAt.IsZero() {
			return "", invalidf("set Delay or DueAt, not both")
		}
		warnIfBare("Submission.Delay", task.Delay)
		task.Delay, task.DueAt = 0, time.Now().Add(task.Delay).UTC()
	}
	row, err := marshal(task)
	if err != nil {
		return "", &Error{Kind: ErrInvalid, Detail: err.Error(), Cause: err}
	}
	if _, err := tx.ExecContext(ctx, statement, string(row)); err != nil {
		return "", fmt.Errorf("horolog: cannot insert into the outbox: %w", err)
	}
	return task.ID, nil
}

func (o Outbox) statement() (string, error) {
	quote, placeholder := `"`, "?"
	switch o.Dialect {
	case PostgreSQL:
		// Binding the parameter as text keeps drivers from encoding it as a JSON string.
		placeholder = "$1::text::json"
	case MySQL:
		quote = "`"
	case SQLite:
	default:
		return "", invalidf("the outbox's Dialect must be PostgreSQL, MySQL or SQLite, not %q", o.Dialect)
	}
	table, err := quoteName(cmp.Or(o.Table, "outbox"), quote)
	if err != nil {
		return "", err
	}
	column, err := quoteName(cmp.Or(o.PayloadColumn, "payload"), quote)
	if err != nil {
		return "", err
	}
	return fmt.Sprintf("INSERT INTO %s (%s) VALUES (%s)", table, column, placeholder), nil
}

// quoteName quotes each part of a dotted SQL name.
func quoteName(name, quote string) (string, error) {
	parts := strings.Split(name, ".")
	for i, part := range parts {
		if part == "" || strings.ContainsRune(part, 0) {
			return "", invalidf("%q is not a valid SQL name", name)
		}
		parts[i] = quote + strings.ReplaceAll(part, quote, quote+quote) + quote
	}
	return strings.Join(parts, "."), nil
}
