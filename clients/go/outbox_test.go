package horolog

import (
	"context"
	"database/sql"
	"errors"
	"testing"
	"time"
)

var _ = []Execer{(*sql.DB)(nil), (*sql.Tx)(nil), (*sql.Conn)(nil)}

func TestOutboxQuotesNames(t *testing.T) {
	for outbox, want := range map[Outbox]string{
		{PostgreSQL, "shop.Outbox", ""}: `INSERT INTO "shop"."Outbox" ("payload") VALUES ($1::text::json)`,
		{MySQL, "a`b", "task"}:          "INSERT INTO `a``b` (`task`) VALUES (?)",
		{SQLite, "", `a"b`}:             `INSERT INTO "outbox" ("a""b") VALUES (?)`,
	} {
		equal(t, must[string](t)(outbox.statement()), want)
	}
}

func TestOutboxReportsErrors(t *testing.T) {
	failing := ExecFunc(func(context.Context, string, ...any) (int, error) { return 0, sql.ErrTxDone })
	for _, c := range []struct {
		outbox Outbox
		task   Submission
		want   error
	}{
		{Outbox{}, Submission{}, ErrInvalid},
		{Outbox{Dialect: SQLite, Table: "a."}, Submission{}, ErrInvalid},
		{Outbox{Dialect: SQLite}, Submission{Delay: time.Second, DueAt: time.Now()}, ErrInvalid},
		{Outbox{Dialect: SQLite}, Submission{ID: "a@example.org"}, ErrInvalid},
		{Outbox{Dialect: SQLite}, Submission{Replace: "always"}, ErrInvalid},
		{Outbox{Dialect: SQLite}, Submission{}, sql.ErrTxDone},
	} {
		if _, err := c.outbox.Insert(t.Context(), failing, c.task); !errors.Is(err, c.want) {
			t.Errorf("%+v: %v", c, err)
		}
	}
}
