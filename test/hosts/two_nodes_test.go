package hosts

import (
	"context"
	"net/netip"
	"testing"
	"time"

	"github.com/varve-net/varve/internal/testkit/testcluster"
)

// The only voter dies, so nobody can record that. The other node must find it out, and also that one of its own backends fails.
func TestServiceOutlivesTheOnlyVoter(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	n1, n2 := s.AddMachine("n1"), s.AddMachine("n2")
	s.Start(n1)
	s.Start(n2, s.Invitation(n1, "--worker")...)
	client := s.Connect(n2, "client", "client")
	for name, m := range map[string]*testcluster.Machine{"far": n1, "near": n2} {
		backend := s.Connect(m, name, "web")
		s.EchoTCP(backend.NS, 80, backend.IPv4)
	}
	failing := s.Connect(n2, "failing", "web")
	s.EchoTCP(failing.NS, 80, failing.IPv4)
	s.Apply(n1, "service", `{apiVersion: v1, kind: Service,
		metadata: {name: web, annotations: {service.varve.net/health-check: tcp, service.varve.net/health-check-interval: 1s}},
		spec: {clusterIP: 10.96.0.10, selector: {app: web}, ports: [{port: 80}]}}`)
	allWork := func(context.Context) error {
		for range 40 {
			if err := client.ExchangeTCP(netip.MustParseAddrPort("10.96.0.10:80"), time.Second); err != nil {
				return err
			}
		}
		return nil
	}
	s.follows(n2, n1, "before")
	s.Eventually("all connections work", allWork)

	n1.Agent.Kill()
	s.IPBatch(n1.NS, "link set eth0 down")
	s.IPBatch(failing.NS, "link set eth0 down")
	s.Eventually("all connections work without the voter", allWork)
	s.PrintsMatch(n2, "n1 is dead", "status", "--verbose")
	s.PrintsMatch(n2, "had no leader, and chose the backends of service default/web",
		"audit", "why", "--from", "client", "--to", "service:web", "--port", "80")

	s.IPBatch(n1.NS, "link set eth0 up")
	s.Restart(n1)
	s.PrintsMatch(n1, "note/kubernetes/fallback/n2", "log", "read")
	s.Eventually("all connections work with the voter", allWork)
}
