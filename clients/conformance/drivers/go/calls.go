package main

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"horolog"
)

type singleSubmit struct {
	ID, Queue, Replace, TraceParent string
	Payload                         any
	DelayMS                         millis `json:"delay_ms"`
}

var errorNames = map[error]string{
	horolog.ErrInvalid: "invalid", horolog.ErrDenied: "denied", horolog.ErrNotFound: "not_found",
	horolog.ErrConflict: "conflict", horolog.ErrTooFast: "too_fast", horolog.ErrOverloaded: "too_fast",
	horolog.ErrUnavailable: "unavailable", horolog.ErrUnknown: "unknown",
}

func orFailure(result any, err error) any {
	var failure *horolog.Error
	switch {
	case errors.As(err, &failure):
		return fields{"error": errorNames[failure.Kind], "type": failure.Type}
	case err != nil:
		return fields{"error": err.Error()}
	}
	return result
}

func taskResult(task *horolog.Task, err error) any {
	if err != nil {
		return orFailure(nil, err)
	}
	return fields{"id": task.ID, "stage": task.Stage, "etag": task.ETag}
}

func (c command) submitEach(ctx context.Context) []any {
	results := make([]any, len(c.Tasks))
	var callers sync.WaitGroup
	for i, task := range c.Tasks {
		callers.Go(func() {
			results[i] = taskResult(client.Submit(context.WithValue(ctx, traceKey{}, task.TraceParent), horolog.Submission{
				App: c.App, ID: task.ID, Delay: task.DelayMS.duration(), Replace: task.Replace,
				Target: horolog.Queue(task.Queue, task.Payload),
			}))
		})
	}
	callers.Wait()
	return results
}

func (c command) manageEndpoint(ctx context.Context) (result any, err error) {
	ref := horolog.Ref{App: c.App, Name: c.Name}
	var endpoint *horolog.Endpoint
	switch c.Action {
	case "put":
		endpoint, err = client.PutEndpoint(ctx, ref, horolog.EndpointSettings{URL: c.URL, Concurrency: c.Concurrency})
	case "get":
		endpoint, err = client.GetEndpoint(ctx, c.App, c.Name)
	case "list":
		endpoints, err := client.ListEndpoints(ctx, c.App)
		names := []string{}
		for _, each := range endpoints {
			names = append(names, each.Name)
		}
		return names, err
	case "pause":
		_, err = client.PauseEndpoint(ctx, ref, "")
	case "resume":
		_, err = client.ResumeEndpoint(ctx, ref)
	case "delete":
		_, err = client.DeleteEndpoint(ctx, ref)
	default:
		err = fmt.Errorf("unknown action %q", c.Action)
	}
	if endpoint == nil {
		return nil, err
	}
	return fields{"url": endpoint.Settings.URL, "concurrency": endpoint.Settings.Concurrency, "paused": endpoint.Paused != nil}, nil
}

func (c command) manageRule(ctx context.Context) (result any, err error) {
	ref := horolog.Ref{App: c.App, Name: c.Name}
	var rule *horolog.NotificationRule
	switch c.Action {
	case "put":
		rule, err = client.PutRule(ctx, ref, horolog.RuleSettings{URL: c.URL, Failures: c.Failures})
	case "get":
		rule, err = client.GetRule(ctx, c.App, c.Name)
	case "list":
		rules, err := client.ListRules(ctx, c.App)
		names := []string{}
		for _, each := range rules {
			names = append(names, each.Name)
		}
		return names, err
	case "test":
		_, err = client.TestRule(ctx, c.App, c.Name)
	case "delete":
		_, err = client.DeleteRule(ctx, ref)
	default:
		err = fmt.Errorf("unknown action %q", c.Action)
	}
	if rule == nil {
		return nil, err
	}
	return fields{"url": rule.Settings.URL, "failures": rule.Settings.Failures}, nil
}
