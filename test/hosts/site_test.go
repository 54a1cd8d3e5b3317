package hosts

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/testkit/testbin"
	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testns"
	"github.com/varve-net/varve/internal/testkit/testwait"
)

// sitePatience is how long to wait for something that must happen, on a busy machine.
const sitePatience = 2 * time.Minute

// site has machines at one switch, whose addresses a test changes.
type site struct {
	*testing.T
	cluster *testcluster.Cluster
}

func newSite(t *testing.T) *site {
	t.Helper()
	binary, err := testbin.Build(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	c, err := testcluster.New(binary, t.TempDir(), "site")
	if err != nil {
		t.Fatal(err)
	}
	c.Settings = testcluster.BusyMachine + "dns-proxy: \"off\"\nbpf-lb-sock: false\n"
	t.Cleanup(func() {
		if err := c.Close(); err != nil {
			t.Error(err)
		}
	})
	return &site{t, c}
}

func (s *site) must(err error) {
	s.Helper()
	if err != nil {
		s.Fatal(err)
	}
}

func (s *site) machine(name string) *testcluster.Machine {
	s.Helper()
	m, err := s.cluster.Add(name)
	s.must(err)
	s.Cleanup(func() {
		if s.Failed() && m.Agent != nil {
			s.Logf("the agent of %s:\n%s", name, m.Agent.Log())
		}
	})
	return m
}

// ip runs commands of ip(8) in a namespace, and returns their output.
func (s *site) ip(ns *testns.NS, commands ...string) string {
	s.Helper()
	cmd := ns.Command(s.Context(), "ip", "-batch", "-")
	cmd.Stdin = strings.NewReader(strings.Join(commands, "\n") + "\n")
	out, err := cmd.CombinedOutput()
	if err != nil {
		s.Fatalf("ip %q: %v: %s", commands, err, out)
	}
	return string(out)
}

func (s *site) start(m *testcluster.Machine, args ...string) {
	s.Helper()
	s.must(m.Start(args...))
	ctx, cancel := context.WithTimeout(s.Context(), sitePatience)
	defer cancel()
	_, err := m.Ready(ctx)
	s.must(err)
}

func (s *site) varve(m *testcluster.Machine, args ...string) string {
	s.Helper()
	out, err := m.Varve(s.Context(), args...)
	s.must(err)
	return out
}

// invitation returns the flags that `varve token create` prints.
func (s *site) invitation(m *testcluster.Machine, args ...string) []string {
	s.Helper()
	return strings.Fields(s.varve(m, append([]string{"token", "create"}, args...)...))[2:]
}

func (s *site) apply(m *testcluster.Machine, what, manifest string) {
	s.Helper()
	file := filepath.Join(s.TempDir(), "manifest.yaml")
	s.must(os.WriteFile(file, []byte(manifest), 0o600))
	s.varve(m, what, "apply", "-f", file)
}

func (s *site) await(what string, check func(context.Context) error) {
	s.Helper()
	testwait.Within(s, sitePatience, what, check)
}

// follows waits until a voter has appended an event, and m has it in its own log.
func (s *site) follows(m, voter *testcluster.Machine, name string) {
	s.Helper()
	s.await("an append at "+voter.Name, func(ctx context.Context) error {
		_, err := voter.Varve(ctx, "namespace", "apply", name)
		return err
	})
	r, err := voter.Client.Agent.Status(s.Context(), connect.NewRequest(&varvev1.StatusRequest{}))
	s.must(err)
	s.await("the event at "+m.Name, func(ctx context.Context) error {
		own, err := m.Client.Agent.Status(ctx, connect.NewRequest(&varvev1.StatusRequest{}))
		if err == nil && own.Msg.AppliedRevision < r.Msg.Revision {
			err = fmt.Errorf("revision %d is in force, want %d", own.Msg.AppliedRevision, r.Msg.Revision)
		}
		return err
	})
}

// announces waits until the cluster knows a node at an address.
func (s *site) announces(m *testcluster.Machine, address string) {
	s.Helper()
	s.await(m.Name+" at "+address, func(ctx context.Context) error {
		r, err := m.Client.Cluster.Status(ctx, connect.NewRequest(&varvev1.ClusterStatusRequest{}))
		if err != nil {
			return err
		}
		for _, n := range r.Msg.Nodes {
			if at, _ := netip.ParseAddrPort(n.Address); n.Name == m.Name && at.Addr().String() == address {
				return nil
			}
		}
		return fmt.Errorf("the nodes are %v", r.Msg.Nodes)
	})
}

// sitePod is a container that answers on port 80.
type sitePod struct {
	*testns.NS
	addr netip.Addr
}

func (s *site) namespace(name string) *testns.NS {
	s.Helper()
	ns, err := testns.New("site-" + name)
	s.must(err)
	s.Cleanup(func() { _ = ns.Close() })
	return ns
}

func (s *site) pod(m *testcluster.Machine, name string) sitePod {
	s.Helper()
	ns := s.namespace(name)
	s.varve(m, "endpoint", "add", name, "--netns", ns.Path(), "--labels", "app="+name)
	var got struct{ Endpoint struct{ IPv4 netip.Addr } }
	s.must(json.Unmarshal([]byte(s.varve(m, "endpoint", "get", name, "-o", "json")), &got))
	s.serve(ns, got.Endpoint.IPv4)
	return sitePod{ns, got.Endpoint.IPv4}
}

func (s *site) serve(ns *testns.NS, addr netip.Addr) {
	s.Helper()
	echo, err := ns.EchoTCP(netip.AddrPortFrom(addr, 80))
	s.must(err)
	s.Cleanup(func() { _ = echo.Close() })
}

func (s *site) reaches(from *testns.NS, to netip.Addr, port uint16) {
	s.Helper()
	at := netip.AddrPortFrom(to, port)
	s.await(fmt.Sprintf("%s to %s", from.Name(), at), func(context.Context) error { return from.ExchangeTCP(at, 3*time.Second) })
}

func (s *site) hasMTU(p sitePod, mtu int) {
	s.Helper()
	s.await(fmt.Sprint("the MTU ", mtu), func(context.Context) error {
		if out := s.ip(p.NS, "link show eth0"); !strings.Contains(out, fmt.Sprintf(" mtu %d ", mtu)) {
			return errors.New(out)
		}
		return nil
	})
}
