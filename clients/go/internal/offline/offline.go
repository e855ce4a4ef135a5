// Package offline gives horologtest access to the worker's handler execution, without making that public API.
package offline

import "context"

// Run executes one task with a *horolog.Worker. The lease and the settlement are JSON, as in the HTTP API. Package
// horolog sets it when it is initialized.
var Run func(ctx context.Context, worker any, lease []byte) (settlement []byte, err error)
