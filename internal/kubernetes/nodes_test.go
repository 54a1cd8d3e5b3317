//go:build apiserver

package kubernetes

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"log/slog"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/testkit/testlog"
)

var (
	nodes  = flag.Int("nodes", 20, "how many nodes TestOnlyVotersAskTheAPIServer has")
	window = flag.Duration("window", 0, "how long TestOnlyVotersAskTheAPIServer counts requests")
)

// counter counts the requests of one node to the API server.
type counter struct{ requests, watches, writes atomic.Int64 }

func (c *counter) count(next http.RoundTripper) http.RoundTripper {
	return roundTripper(func(r *http.Request) (*http.Response, error) {
		c.requests.Add(1)
		if r.URL.Query().Get("watch") != "" {
			c.watches.Add(1)
		}
		if r.Method != http.MethodGet {
			c.writes.Add(1)
		}
		return next.RoundTrip(r)
	})
}

type roundTripper func(*http.Request) (*http.Response, error)

func (f roundTripper) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

// After its start, a node that does not vote must send no requests to the API server, even if pods change.
// One voter watches the API server, and the other voters check the lease. With -nodes 1000 -window 30s -v
// this test prints the numbers in docs/adr/0048.
func TestOnlyVotersAskTheAPIServer(t *testing.T) {
	const voters = 3
	s := newAPIServer(t)
	admin := s.client()
	l, _ := testlog.Open(t)
	ctx, stop := context.WithCancel(t.Context())
	var following sync.WaitGroup
	defer following.Wait()
	defer stop()

	counters := make([]counter, *nodes)
	sum := func() (requests, watches, writes int64) {
		for i := range counters {
			requests, watches, writes = requests+counters[i].requests.Load(), watches+counters[i].watches.Load(), writes+counters[i].writes.Load()
		}
		return requests, watches, writes
	}
	for i := range *nodes {
		name, logger := fmt.Sprintf("n%d", i), slog.New(slog.DiscardHandler)
		s.apply(admin, schema.GroupVersionResource{Version: "v1", Resource: "nodes"},
			fmt.Sprintf(`{"apiVersion": "v1", "kind": "Node", "metadata": {"name": %q}, "spec": {"podCIDRs": ["10.%d.%d.0/24"]}}`, name, i/256, i%256))
		config := s.config()
		config.Wrap(counters[i].count)
		c, err := NewClient(config, "kube-system")
		if err != nil {
			t.Fatal(err)
		}
		// The same calls as in an agent.
		n, err := c.Node(ctx, name, true, logger)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := c.Invitation(ctx, name, n.Votes, logger); err != nil && !errors.Is(err, fs.ErrNotExist) { // the test has no pod token
			t.Fatal(err)
		}
		if err := c.NetworkReady(ctx, name); err != nil {
			t.Fatal(err)
		}
		if i < voters {
			f := &Follower{Client: c, Log: l, Cluster: testlog.Cluster, Node: name, Authority: "authority", Addresses: func() []string { return []string{"192.0.2.1:4747"} }, Logger: logger}
			following.Go(func() { f.Run(ctx) })
		}
	}
	run := func(name string) {
		t.Helper()
		s.apply(admin, pods, fmt.Sprintf(`{"apiVersion": "v1", "kind": "Pod", "metadata": {"namespace": "default", "name": %q},
			"spec": {"nodeName": "n9", "containers": [{"name": "main", "image": "main"}]}}`, name))
		s.await("pod "+name, func() bool { _, ok := l.View().Workload(fsm.EndpointRef{Namespace: defaultNS, Name: name}); return ok })
	}
	run("first")
	requests, watches, writes := sum()
	t.Logf("%d nodes started with %d requests, %d of them writes; %d watches", *nodes, requests, writes, watches)

	before := make([]int64, *nodes)
	for i := range counters {
		before[i] = counters[i].requests.Load()
	}
	started, began := 0, time.Now()
	for ; started < 10 || time.Since(began) < *window; started++ {
		name := fmt.Sprintf("pod%d", started)
		run(name)
		now := int64(0)
		if err := admin.objects.Resource(pods).Namespace(defaultNS).Delete(t.Context(), name, metav1.DeleteOptions{GracePeriodSeconds: &now}); err != nil {
			t.Fatal(err)
		}
	}
	after, watched, wrote := sum()
	took := time.Since(began).Seconds()
	t.Logf("%d pods came and went in %.0f s: %.2f requests a second, %.2f writes, %d new watches", started, took, float64(after-requests)/took, float64(wrote-writes)/took, watched-watches)
	for i := range counters {
		if asked := counters[i].requests.Load() - before[i]; i >= voters && asked != 0 {
			t.Errorf("node %d does not vote, and asked %d times", i, asked)
		}
	}
}
