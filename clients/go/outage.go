package horolog

import (
	"errors"
	"log/slog"
	"net/http"
	"time"
)

// outageLogInterval is how often a lasting outage is logged again.
const outageLogInterval = time.Minute

// isTransient reports whether a worker or Wait should repeat a failed request.
func (c *Client) isTransient(err error) bool {
	var failure *Error
	switch {
	case !errors.As(err, &failure):
		return false
	case failure.isMisconfigured():
		// Once the cluster has responded, the configuration is known to work.
		return c.reached.Load()
	}
	return failure.isForeign() || request{}.retryable(failure) || failure.Status == http.StatusInternalServerError
}

// pauseAfter returns the delay after this many consecutive failures, of which err is the last.
func pauseAfter(err error, failures int) time.Duration {
	var failure *Error
	if errors.As(err, &failure) {
		return max(failure.RetryAfter, backoff(failures))
	}
	return backoff(failures)
}

// outageLog reports the start and end of a series of failures, instead of each one. It belongs to one goroutine.
type outageLog struct {
	log *slog.Logger
	// action completes "cannot …".
	action string
	// loggedAt is zero outside an outage.
	loggedAt time.Time
}

func (o *outageLog) failed(err error) {
	if time.Since(o.loggedAt) >= outageLogInterval {
		o.loggedAt = time.Now()
		o.log.Warn("cannot "+o.action+"; retrying", "error", err)
	}
}

func (o *outageLog) succeeded() {
	if !o.loggedAt.IsZero() {
		o.loggedAt = time.Time{}
		o.log.Info("can " + o.action + " again")
	}
}
