package cluster

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/x/echo"
	"github.com/varve-net/varve/internal/x/mark"
)

// Probes between nodes and health checks are no flows. The same packets from a user or a container are.
func TestProbesAreNoTraffic(t *testing.T) {
	t.Parallel()
	w := found(t)
	n1, n2 := w.nodes[0], w.join("n2", "--voter=false")
	forger, web := w.run(n1, "forger"), w.run(n2, "web")
	checked := w.countConnections(web, 8080)
	file := filepath.Join(t.TempDir(), "service.yaml")
	service :=
		`{apiVersion: v1, kind: Service,
		metadata: {name: web, annotations: {service.varve.net/health-check: tcp, service.varve.net/health-check-interval: 1s}},
		spec: {ipFamilyPolicy: RequireDualStack, selector: {app: web}, ports: [{port: 8080}]}}`
	w.Must(os.WriteFile(file, []byte(service), 0o600))
	w.Varve(n1, "service", "apply", "-f", file)
	w.Eventually("the probes have reached web", func(ctx context.Context) error {
		r, err := n1.Client.Agent.Reach(ctx, connect.NewRequest(new(varvev1.ReachRequest)))
		if err != nil {
			return err
		}
		for _, n := range r.Msg.Nodes {
			reached := len(n.To) > 0 && n.To[0].Endpoint.GetReached()
			if n.Node == n1.Name && reached && checked.Load() >= 4 {
				return nil
			}
		}
		return fmt.Errorf("%d health checks, and these pings: %v", checked.Load(), r.Msg)
	})
	w.connects(forger, web) // its event comes after those of the probes
	w.Prints(n2, "observe", "80")
	out := w.Varve(n1, "policy", "suggest")
	if strings.Contains(out, "icmps") || strings.Contains(out, "8080") || strings.Contains(out, "Entities") {
		t.Errorf("probes are in the suggestion:\n%s\n%s", out, w.Varve(n2, "observe"))
	}
	exact := w.whatIf("web",
		`{"endpointSelector": {"matchLabels": {"app": "web"}}, "ingress": [{"fromEndpoints": [{}], "toPorts": [{"ports": [{"port": "80"}]}]}]}`)
	w.replays(n1, exact, 0)

	at := netip.AddrPortFrom(web.addrs[0], 8080)
	w.Must(forger.NS.Do(func() error {
		socket, err := echo.OpenProbe()
		if err != nil {
			return err
		}
		defer socket.Close()
		if _, err := socket.Ping(t.Context(), at.Addr(), 0); err != nil {
			return err
		}
		c, err := (&net.Dialer{Control: mark.Socket}).DialContext(t.Context(), "tcp", at.String())
		if err != nil {
			return err
		}
		return c.Close()
	}))
	w.Must(n1.NS.Ping(at.Addr(), patience))
	c, err := n2.NS.DialTCP(t.Context(), at)
	w.Must(err)
	_ = c.Close()
	// The server's record alone has them all.
	w.Prints(n2, "policy suggest --this-node", "- remote-node")
	w.Eventually("the forger's packets are flows", func(context.Context) error {
		out, _ := w.exitOf(n2, "audit", "replay", "--this-node", exact)
		if strings.Count(out, "default/app=forger") != 2 {
			return fmt.Errorf("want a ping and a connection: %s", out)
		}
		return nil
	})
}

// countConnections accepts and counts the connections to a port of a container.
func (w *testCluster) countConnections(at *container, port int) *atomic.Int64 {
	w.Helper()
	l := w.Listen(at.NS, "tcp", fmt.Sprint(":", port))
	count := new(atomic.Int64)
	go func() {
		for c, err := l.Accept(); err == nil; c, err = l.Accept() {
			count.Add(1)
			_ = c.Close()
		}
	}()
	return count
}
