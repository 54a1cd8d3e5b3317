package fanout

import (
	"io"
	"net/http"
	"net/http/httptest"
	"testing"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
)

func TestAQueryGetsNoAnswerOfAnOldNode(t *testing.T) {
	old := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case varvev1connect.AgentServiceStatusProcedure:
			_, _ = io.WriteString(w, "{}") // the client reports a failure
		case varvev1connect.TrafficServiceTimelineProcedure:
			w.Header().Set("Content-Type", "application/proto")
		default:
			http.NotFound(w, r)
		}
	}))
	defer old.Close()
	ask := func(n Node) error {
		_, err := varvev1connect.NewTrafficServiceClient(n.HTTP, n.URL).Timeline(t.Context(), connect.NewRequest(new(varvev1.TimelineRequest)))
		return err
	}
	node := Node{HTTP: old.Client(), URL: old.URL}
	if err := ask(node); err != nil {
		t.Errorf("another call: %v", err)
	}
	if err := ask(node.ForQuery()); err == nil || Problem(err) != ErrOldNode.Error() {
		t.Errorf("a query: %v", err)
	}
}
