package logapi

import (
	"context"
	"net/http"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/internal/subscription"
)

// flushKey is the context key of the function that flushes a stream of records.
type flushKey struct{}

// FlushOnRequest lets the handlers of streams of records decide when to flush. Connect flushes after each message,
// which costs a system call for each record.
func FlushOnRequest(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == varvev1connect.LogServiceSubscribeProcedure {
			r = r.WithContext(context.WithValue(r.Context(), flushKey{}, http.NewResponseController(w).Flush))
			w = unflushed{w}
		}
		h.ServeHTTP(w, r)
	})
}

// unflushed is a ResponseWriter that ignores Connect's calls of Flush.
type unflushed struct{ http.ResponseWriter }

// Flush implements http.Flusher.
func (unflushed) Flush() {}

// recordStream sends records to a client of a handler behind FlushOnRequest.
type recordStream struct {
	*connect.ServerStream[varvev1.Record]
	flush func() error
}

var _ subscription.Sender = recordStream{}

func newRecordStream(ctx context.Context, stream *connect.ServerStream[varvev1.Record]) recordStream {
	flush, _ := ctx.Value(flushKey{}).(func() error)
	return recordStream{stream, flush}
}

// Flush implements subscription.Sender.
func (s recordStream) Flush() error {
	if s.flush == nil {
		return nil // Connect has flushed
	}
	return s.flush()
}
