package horolog

import (
	"context"
	"regexp"
)

type traceParentKey struct{}

// traceParentSyntax follows W3C Trace Context, in which later versions may append fields.
var traceParentSyntax = regexp.MustCompile(`^[0-9a-f]{2}-[0-9a-f]{32}-[0-9a-f]{16}-[0-9a-f]{2}(-[[:graph:]]*)?$`)

// WithTraceParent returns a context whose submits carry a W3C traceparent. A handler's context already has its job's.
// A malformed value is not sent, as the standard requires.
func WithTraceParent(ctx context.Context, traceParent string) context.Context {
	return context.WithValue(ctx, traceParentKey{}, traceParent)
}

// TraceParentFrom returns the context's traceparent, or "".
func TraceParentFrom(ctx context.Context) string {
	traceParent, _ := ctx.Value(traceParentKey{}).(string)
	return traceParent
}

func (c *Client) traceParent(ctx context.Context) string {
	if c.TraceParent != nil {
		if own := c.TraceParent(ctx); traceParentSyntax.MatchString(own) {
			return own
		}
	}
	if inherited := TraceParentFrom(ctx); traceParentSyntax.MatchString(inherited) {
		return inherited
	}
	return ""
}
