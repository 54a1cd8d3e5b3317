package kubernetes

import (
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"testing"

	"k8s.io/client-go/rest"
)

func TestNodeHasInternalAddresses(t *testing.T) {
	t.Parallel()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		_, _ = fmt.Fprintf(w, `{"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n1", "labels": {%q: ""}}, "status": {"addresses": [
			{"type": "ExternalIP", "address": "203.0.113.1"}, {"type": "Hostname", "address": "n1"},
			{"type": "InternalIP", "address": "192.0.2.1"}, {"type": "InternalIP", "address": "2001:db8::1"}]}}`, controlPlaneLabel)
	}))
	defer server.Close()
	c, err := NewClient(&rest.Config{Host: server.URL}, "varve")
	if err != nil {
		t.Fatal(err)
	}
	n, err := c.Node(t.Context(), "n1", false, slog.New(slog.DiscardHandler))
	if got, want := fmt.Sprint(n.Addresses), "[192.0.2.1 2001:db8::1]"; err != nil || got != want {
		t.Errorf("the addresses are %s (%v), want %s", got, err, want)
	}
}
