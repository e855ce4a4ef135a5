package horolog

import (
	"encoding/json"
	"errors"
	"net/http"
	"strings"
)

// failedReason starts the Reason of a worker that has failed.
const failedReason = "the worker has failed: "

var errNoResponse = errors.New("the cluster has not responded yet")

// Health says whether a worker can process tasks. Use OK for readiness and alerts, and Failed for liveness.
type Health struct {
	OK bool `json:"ok"`
	// Reason says why the worker is unhealthy.
	Reason     string `json:"reason,omitempty"`
	Slots      int    `json:"slots"`
	SlotsInUse int    `json:"slots_in_use"`
}

// Failed reports whether the worker has stopped for good because of an error. An outage is not a failure.
func (h Health) Failed() bool {
	return strings.HasPrefix(h.Reason, failedReason)
}

// Health returns the worker's current health. It is safe to call at any time, from any goroutine.
func (w *Worker) Health() Health {
	health := Health{Reason: "the worker is not running", Slots: w.slots()}
	if r := w.current.Load(); r != nil {
		health = r.health()
	}
	if err := w.failure.Load(); err != nil {
		health.OK, health.Reason = false, failedReason+(*err).Error()
	}
	return health
}

func (r *runner) health() Health {
	r.mutex.Lock()
	defer r.mutex.Unlock()
	health := Health{Slots: r.slots, SlotsInUse: len(r.active)}
	switch {
	case r.stopping:
		health.Reason = "the worker is stopping"
	case r.requestErr != nil:
		health.Reason = r.requestErr.Error()
	case len(r.active) >= r.slots && r.allLeases(func(h *activeLease) bool { return h.ctx.Err() != nil }):
		health.Reason = "every slot is held by a handler that was told to stop"
	default:
		health.OK = true
	}
	return health
}

// HealthHandler serves Health as JSON, with the status 503 unless it is OK. Use it as a readiness probe.
func (w *Worker) HealthHandler() http.Handler {
	return w.probe(func(health Health) bool { return health.OK })
}

// LivenessHandler serves Health as JSON, with the status 503 only if the worker has failed.
func (w *Worker) LivenessHandler() http.Handler {
	return w.probe(func(health Health) bool { return !health.Failed() })
}

func (w *Worker) probe(passes func(Health) bool) http.Handler {
	return http.HandlerFunc(func(response http.ResponseWriter, _ *http.Request) {
		health := w.Health()
		response.Header().Set("Content-Type", jsonType)
		if !passes(health) {
			response.WriteHeader(http.StatusServiceUnavailable)
		}
		_ = json.NewEncoder(response).Encode(struct {
			Health
			Failed bool `json:"failed,omitzero"`
		}{health, health.Failed()})
	})
}
