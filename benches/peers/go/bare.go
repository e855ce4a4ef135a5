//go:build peers

// The baselines: the least that a store must do to keep tasks until they are due. They have no leases, retries or
// history, and their one worker deletes a batch of tasks after handling it.

package main

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"runtime/debug"
	"slices"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/redis/go-redis/v9"
)

const (
	connections  = callers + 4
	batchSize    = 1000
	pollInterval = time.Millisecond
)

func init() {
	products["redis"] = openRedis
	products["postgresql"] = openPostgreSQL
}

func openRedis() product {
	client := redis.NewClient(&redis.Options{Addr: "127.0.0.1:" + os.Getenv("REDIS_PORT"), PoolSize: connections})
	return product{
		description: bareDescription("bare Redis, a sorted set", "github.com/redis/go-redis/v9"),
		submit: func(task payload, due time.Time) error {
			return client.ZAdd(ctx, "tasks", redis.Z{Score: float64(due.UnixMilli()), Member: must(json.Marshal(task))}).Err()
		},
		work: poll(func(handle func(payload)) int {
			now := strconv.FormatInt(time.Now().UnixMilli(), 10)
			due := must(client.ZRangeByScore(ctx, "tasks", &redis.ZRangeBy{Min: "-inf", Max: now, Count: batchSize}).Result())
			if len(due) > 0 {
				handleAll(due, handle)
				check(client.ZRem(ctx, "tasks", due).Err())
			}
			return len(due)
		}),
	}
}

func openPostgreSQL() product {
	const claim = `DELETE FROM tasks WHERE id = ANY (ARRAY(
		SELECT id FROM tasks WHERE due <= $1 ORDER BY due LIMIT $2 FOR UPDATE SKIP LOCKED)) RETURNING payload`
	pool := openPool()
	must(pool.Exec(ctx, "CREATE TABLE tasks (id bigserial PRIMARY KEY, due bigint, payload text); CREATE INDEX ON tasks (due)"))
	return product{
		description: bareDescription("bare PostgreSQL, a table indexed by id and due time", "github.com/jackc/pgx/v5"),
		submit: func(task payload, due time.Time) error {
			_, err := pool.Exec(ctx, "INSERT INTO tasks (due, payload) VALUES ($1, $2)", due.UnixMilli(), must(json.Marshal(task)))
			return err
		},
		work: poll(func(handle func(payload)) int {
			tx := must(pool.Begin(ctx))
			due := must(pgx.CollectRows(must(tx.Query(ctx, claim, time.Now().UnixMilli(), batchSize)), pgx.RowTo[string]))
			handleAll(due, handle)
			check(tx.Commit(ctx))
			return len(due)
		}),
	}
}

// poll makes a worker of a function that runs one batch and returns its size.
func poll(runBatch func(handle func(payload)) int) func(context.Context, func(payload)) {
	return func(running context.Context, handle func(payload)) {
		for running.Err() == nil {
			if runBatch(handle) == 0 {
				time.Sleep(pollInterval)
			}
		}
	}
}

func handleAll(tasks []string, handle func(payload)) {
	for _, text := range tasks {
		var task payload
		check(json.Unmarshal([]byte(text), &task))
		handle(task)
	}
}

func openPool() *pgxpool.Pool {
	const url = "postgres://postgres@127.0.0.1:%s/postgres?sslmode=disable&pool_max_conns=%d"
	return must(pgxpool.New(ctx, fmt.Sprintf(url, os.Getenv("POSTGRESQL_PORT"), connections)))
}

func bareDescription(store, module string) string {
	return fmt.Sprintf("%s, through %s %s: %d connections, batches of %d, polled every %v",
		store, module, versionOf(module), connections, batchSize, pollInterval)
}

func versionOf(module string) string {
	build, _ := debug.ReadBuildInfo()
	return build.Deps[slices.IndexFunc(build.Deps, func(each *debug.Module) bool { return each.Path == module })].Version
}
