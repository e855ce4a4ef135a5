// A net/http application that embeds a worker. See ../../README.md for its routes.
package main

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"time"

	"horolog"
)

const shutdownTimeout = 5 * time.Second

type order struct {
	ID     string      `json:"id"`
	Amount json.Number `json:"amount"`
	Date   time.Time   `json:"date"`
}

var (
	app        = os.Getenv("APP")
	client     = new(horolog.Client)
	placeOrder = horolog.Definition[order]{App: app, Queue: app, Name: "orders.place"}
)

func main() {
	if err := run(); err != nil {
		log.Fatal(err)
	}
}

func run() error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	verifier, err := horolog.NewVerifier(os.Getenv("WEBHOOK_SECRET"))
	if err != nil {
		return err
	}
	worker := newWorker()
	routes := http.NewServeMux()
	routes.Handle("GET /health", worker.HealthHandler())
	routes.HandleFunc("POST /orders", serveOrder)
	routes.Handle("POST /hook", verifier.Middleware(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprint(w, "received")
	})))
	server := &http.Server{Addr: "127.0.0.1:" + os.Getenv("PORT"), Handler: routes}
	served := make(chan error, 1)
	go func() {
		served <- server.ListenAndServe()
		stop()
	}()

	workerErr := worker.Run(ctx)
	ctx, cancel := context.WithTimeout(context.Background(), shutdownTimeout)
	defer cancel()
	shutdownErr := server.Shutdown(ctx)
	if err := <-served; !errors.Is(err, http.ErrServerClosed) {
		return err
	}
	return errors.Join(workerErr, shutdownErr)
}

func newWorker() *horolog.Worker {
	worker := &horolog.Worker{Client: client}
	placeOrder.Handle(worker, func(_ context.Context, job *horolog.Job, o order) error {
		job.SetResult(fmt.Sprintf("%s on %s", o.Amount, o.Date.Format(time.DateOnly)))
		return nil
	})
	schedules := horolog.NewSchedules(app)
	schedules.SetRevision(1)
	report := horolog.Schedule{ID: app + ".report", Target: horolog.Queue(app, nil)}
	schedules.Every("0 9 * * *", report, func(_ context.Context, job *horolog.Job) error {
		log.Println("the report of", job.PlannedAt)
		return nil
	})
	worker.Declare(schedules)
	return worker
}

func serveOrder(w http.ResponseWriter, r *http.Request) {
	date := time.Date(2027, time.January, 31, 0, 0, 0, 0, time.UTC)
	task, err := placeOrder.Enqueue(r.Context(), client, order{ID: newUUID(), Amount: "19.90", Date: date})
	if err == nil {
		task, err = client.Wait(r.Context(), app, task.ID)
	}
	switch {
	case err != nil:
		http.Error(w, err.Error(), http.StatusBadGateway)
	case task.Result == nil:
		http.Error(w, task.Error, http.StatusInternalServerError)
	default:
		fmt.Fprint(w, *task.Result)
	}
}

func newUUID() string {
	var id [16]byte
	_, _ = rand.Read(id[:])
	id[6], id[8] = id[6]&0x0f|0x40, id[8]&0x3f|0x80
	return fmt.Sprintf("%x-%x-%x-%x-%x", id[:4], id[4:6], id[6:8], id[8:10], id[10:])
}
