package fanout

import (
	"context"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// probedNode is a node that answers each call with "unimplemented", as one of an earlier release does, until it hangs.
type probedNode struct{ hangs atomic.Bool }

func (n *probedNode) Do(r *http.Request) (*http.Response, error) {
	if r.Body != nil {
		defer r.Body.Close()
	}
	if n.hangs.Load() {
		<-r.Context().Done()
		return nil, r.Context().Err()
	}
	return &http.Response{StatusCode: http.StatusNotFound, ProtoMajor: 2, Header: http.Header{}, Body: http.NoBody, Request: r}, nil
}

func TestOnlyAHungNodeIsGivenUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node := new(probedNode)
		other := Node{Name: "two", HTTP: node, URL: "http://two"}
		takesAnHour := func(ctx context.Context, _ Node) (bool, error) {
			select {
			case <-ctx.Done():
				return false, ctx.Err()
			case <-time.After(time.Hour):
				return true, nil
			}
		}
		if done, err := WhileAlive(t.Context(), other, ProbeTimeout, takesAnHour); !done || err != nil {
			t.Errorf("a slow node: %t, %v", done, err)
		}
		time.AfterFunc(time.Minute, func() { node.hangs.Store(true) })
		if _, err := WhileAlive(t.Context(), other, ProbeTimeout, takesAnHour); err == nil || !strings.Contains(Problem(err), "silent for 15s") {
			t.Errorf("a node that hangs: %v", err)
		}
	})
}
