package mesh

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/miekg/dns"

	"github.com/varve-net/varve/internal/testkit/testcluster"
)

// ask looks up a name at a machine's own DNS server, over UDP and TCP.
func ask(m *testcluster.Machine, name string) ([]string, error) {
	var all [][]string
	for _, network := range []string{"udp", "tcp"} {
		var conn net.Conn
		err := m.NS.Do(func() (err error) {
			conn, err = net.DialTimeout(network, namesAt, time.Second) //nolint:noctx // ends after the timeout
			return err
		})
		if err != nil {
			return nil, err
		}
		client := dns.Client{Net: network, Timeout: 5 * time.Second}
		r, _, err := client.ExchangeWithConn(new(dns.Msg).SetQuestion(name, dns.TypeA), &dns.Conn{Conn: conn})
		conn.Close()
		if err != nil {
			return nil, err
		}
		out := []string{dns.RcodeToString[r.Rcode]}
		for _, a := range r.Answer {
			out = append(out, strings.TrimPrefix(a.String(), a.Header().String()))
		}
		slices.Sort(out[1:])
		all = append(all, out)
	}
	if !slices.Equal(all[0], all[1]) {
		return nil, fmt.Errorf("UDP answers %v, TCP %v", all[0], all[1])
	}
	return all[0], nil
}

// Two clusters export the same service. One name must lead to the backends of both. For a connection between
// the clusters, the log of each must explain its own half of the verdict.
func TestExportedServices(t *testing.T) {
	t.Parallel()
	w := newMeshClusters(t)
	west, east := w.found("west", 8), w.found("east", 9)
	web, client := w.run(west, "web", "web"), w.run(east, "client", "client")
	w.connect(east, west)
	const name = "web.default.svc.clusterset.local."
	if got, err := ask(east, name); err != nil || got[0] != "NXDOMAIN" {
		t.Errorf("before there is an export: %v, %v", got, err)
	}
	w.Apply(west, "service", `{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {selector: {app: web}, ports: [{name: http, port: 8080, targetPort: 80}]}}`)
	w.Varve(west, "service", "export", "web")
	var at netip.Addr
	w.Eventually("the common name in the other cluster", func(context.Context) error {
		got, err := ask(east, name)
		if err == nil && len(got) == 2 {
			at, err = netip.ParseAddr(got[1])
		} else {
			err = fmt.Errorf("it answers %v, %w", got, err)
		}
		return err
	})
	w.Eventually("a service that only the other cluster has", func(context.Context) error {
		return client.ExchangeTCP(netip.AddrPortFrom(at, 8080), 2*time.Second)
	})

	// If the exports differ, the older one must win, and the user of the newer one must see that.
	w.run(east, "web", "web")
	w.Apply(east, "service", `{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {selector: {app: web}, ports: [{name: http, port: 80}]}}`)
	w.Varve(east, "service", "export", "web")
	w.Eventually("a conflict, and one backend from each cluster", func(ctx context.Context) error {
		var errs []error
		for _, m := range []*testcluster.Machine{west, east} {
			if out, err := m.Varve(ctx, "service", "exports"); err == nil || !strings.Contains(out, "other ports") || !strings.Contains(out, "  2  ") {
				errs = append(errs, fmt.Errorf("%s: %s", m.Name, out))
			}
		}
		return errors.Join(errs...)
	})

	w.Apply(west, "policy", `{apiVersion: cilium.io/v2, kind: CiliumNetworkPolicy, metadata: {name: nobody}, spec: {endpointSelector: {matchLabels: {app: web}}, ingress: [{}]}}`)
	w.Eventually("a policy of the other cluster", func(context.Context) error { return refused(client, web.Addrs()...) })
	archive := filepath.Join(t.TempDir(), "west.varve")
	w.Varve(west, "log", "export", "-f", archive)
	out, err := east.Varve(t.Context(), "audit", "why", "--from", "client", "--to", "west/default/web", "--port", "80", "-o", "wide", "--other", "west="+archive)
	if err == nil || !strings.Contains(out, "proven: this cluster was told") || !strings.Contains(out, "isolated by cnp/default/nobody") {
		t.Errorf("why a connection is refused in the other cluster: %v\n%s", err, out)
	}

	w.Varve(west, "service", "export", "web", "--withdraw")
	w.Varve(east, "service", "export", "web", "--withdraw")
	w.Eventually("a name that nobody exports", func(context.Context) error {
		got, err := ask(east, name)
		if err == nil && got[0] != "NXDOMAIN" {
			err = fmt.Errorf("it answers %v", got)
		}
		return err
	})
}
