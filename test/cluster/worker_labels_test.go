package cluster

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"connectrpc.com/connect"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/testkit/testns"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// When the log follows Kubernetes, a worker connects only its pods. A refusal must not hold up its later facts.
func TestWorkerConnectsOnlyItsPods(t *testing.T) {
	t.Parallel()
	w := found(t)
	worker := w.join("w1", "--voter=false")
	w.run(worker, "early")

	pod := &eventpb.Event{Epoch: 1, Payload: &eventpb.Event_WorkloadSet{WorkloadSet: &eventpb.WorkloadSet{
		Ref: &eventpb.EndpointRef{Namespace: "default", Name: "web"}, Uid: "u1", Node: "w1", Labels: map[string]string{"app": "of-the-pod"},
	}}}
	err := setSender(pod, eventpb.Role_ROLE_ADMIN, "n1")
	event, merr := log.Marshal(pod)
	_, cerr := w.asVoter(w.nodes[0]).Commit(t.Context(), connect.NewRequest(&varvev1.CommitRequest{Events: [][]byte{event}}))
	ns, nerr := testns.New("t-web")
	w.Must(err, merr, cerr, nerr)
	defer ns.Close()

	// These labels have no identity yet, so the worker waits for the leader's answer however long it takes.
	for _, args := range [][]string{{"add", "plain", "--netns", ns.Path(), "--labels", "app=admin"}, {"label", "early", "app=admin"}} {
		if out, err := worker.Varve(t.Context(), append([]string{"endpoint"}, args...)...); err == nil || !strings.Contains(out, "it is no pod") {
			t.Errorf("endpoint %s: %q, %v", args[0], out, err)
		}
	}

	c, err := api.New(worker.Socket())
	w.Must(err)
	defer c.Close()
	add := &varvev1.AddEndpointRequest{
		Namespace: "default", Name: "web", Netns: ns.Path(), WorkloadUid: "u1", Labels: map[string]string{"app": "admin"},
	}
	if _, err := c.AddEndpoint(t.Context(), add); err != nil {
		t.Fatal(err)
	}
	w.Eventually("the pod with its own labels", func(ctx context.Context) error {
		out, err := w.nodes[0].Varve(ctx, "endpoint", "list")
		if err == nil && (!strings.Contains(out, "app=of-the-pod") || strings.Contains(out, "app=admin")) {
			err = fmt.Errorf("the voter lists %s", out)
		}
		return err
	})
}
