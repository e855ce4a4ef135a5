package horolog

import (
	"encoding/json"
	"errors"
	"net/http"
)

var errNoResponse = errors.New("the cluster has not responded yet")

// Health says whether a worker can process tasks. Use it for readiness and alerts, not as a liveness probe.
type Health struct {
	OK bool `json:"ok"`
	// Reason says why the worker is unhealthy.
	Reason     string `json:"reason,omitempty"`
	Slots      int    `json:"slots"`
	SlotsInUse int    `json:"slots_in_use"`
}

// Health returns the worker's current health. It is safe to call at any time, from any goroutine.
func (w *Worker) Health() Health {
	r := w.current.Load()
	if r == nil {
		if err := w.failure.Load(); err != nil {
			return Health{Reason: "the worker has failed: " + (*err).Error(), Slots: w.slots()}
		}
		return Health{Reason: "the worker is not running", Slots: w.slots()}
	}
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

// HealthHandler serves Health as JSON, with the status 200 or 503.
func (w *Worker) HealthHandler() http.Handler {
	return http.HandlerFunc(func(response http.ResponseWriter, _ *http.Request) {
		health := w.Health()
		response.Header().Set("Content-Type", "application/json")
		if !health.OK {
			response.WriteHeader(http.StatusServiceUnavailable)
		}
		_ = json.NewEncoder(response).Encode(health)
	})
}
