package dns

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
)

// After typos in the rules, what has worked is broken, with its cause and author. What has never worked is not.
func TestRefusalsAreBrokenConnections(t *testing.T) {
	t.Parallel()
	s := newStage(t, flowMetricsFlags...)
	s.namespace("kube-system")
	resolver, client := s.add("kube-system/kube-dns", "k8s-app", "kube-dns"), s.add("default/client", "app", "client")
	one, two, secure := s.add("default/one", "app", "api"), s.add("default/two", "app", "api"), s.add("default/secure", "app", "secure")
	strict := s.add("default/strict", "app", "api")
	s.authority(resolver.NS, netip.IPv6Unspecified())
	for _, p := range []*pod{one, two, secure, strict} {
		s.pages(p.NS)
	}
	ask := func() {
		for _, path := range []string{"/shop", "/health", "/never"} {
			for to, http2 := range map[*pod]bool{one: false, two: true} {
				if _, err := get(s.browser(client.NS, http2), "GET", to.addr[0], path); err != nil {
					t.Fatal(err)
				}
			}
		}
		if _, err := get(s.browser(client.NS, false), "GET", strict.addr[0], "/never"); err != nil {
			t.Fatal(err)
		}
		conn, err := client.DialTCP(t.Context(), netip.AddrPortFrom(secure.addr[0], 8080))
		s.Must(err)
		_ = tls.Client(conn, &tls.Config{ServerName: "shop.example"}).HandshakeContext(t.Context()) // the server speaks no TLS
		_ = conn.Close()
		s.dig(client, resolver.addr[0], "n1.domain.com", "A")
		s.dig(client, resolver.addr[0], "never.example.org", "A")
	}
	s.apply("refusals.yaml")
	seen := s.events()
	ask()
	s.shows("dns A n1.domain.com: NOERROR", "observe", "--protocol", "dns", "--verdict", "FORWARDED")
	s.shows("shop.example", "observe", "--protocol", "tls", "--verdict", "FORWARDED")
	s.apply("refusals.yaml", "shop", "typo", "domain", "typo")
	ask()

	for _, want := range []struct {
		to, port, text, marked string
		kind                   varvev1.TrafficRefusal_Kind
	}{
		{one.ref, "8080/tcp", "/shop", "/typo", varvev1.TrafficRefusal_REQUEST},
		{two.ref, "8080/tcp", "/shop", "/typo", varvev1.TrafficRefusal_REQUEST},
		{secure.ref, "8080/tcp", "shop.example", "typo.example", varvev1.TrafficRefusal_SERVER_NAME},
		{resolver.ref, "53/udp", "n1.domain.com", "*.typo.com", varvev1.TrafficRefusal_DNS_NAME},
	} {
		is := func(r *varvev1.TrafficRefusal) bool {
			return r.GetKind() == want.kind && strings.HasSuffix(r.Text, want.text)
		}
		s.Eventually("the line to "+want.to+" is broken", func(ctx context.Context) error {
			line, err := s.line(ctx, want.to)
			if err == nil && (line.WorkedUntilUnixNs == 0 || !is(line.Refusal)) {
				err = fmt.Errorf("it is %v", line)
			}
			return err
		})
		timeline, err := s.client.Traffic.Timeline(t.Context(), connect.NewRequest(&varvev1.TimelineRequest{}))
		s.Must(err)
		breaks := slices.DeleteFunc(timeline.Msg.Breaks, func(b *varvev1.TrafficBreak) bool { return b.To != want.to })
		if len(breaks) != 1 || !is(breaks[0].Refusal) {
			t.Errorf("breaks to %s: %v", want.to, breaks)
		}
		got, err := s.client.Traffic.Explain(t.Context(),
			connect.NewRequest(&varvev1.ExplainTrafficRequest{From: client.ref, To: want.to, Port: want.port}))
		s.Must(err)
		e, flip := got.Msg, got.Msg.Why.GetFlip()
		saysWhoBrokeIt := flip.GetBefore() == "allowed" && flip.Event.Actor != "" && e.Before != nil
		hasOneMark := len(e.Policies) == 1 && len(e.Policies[0].Marks) == 1
		if !is(e.Refusal) || !saysWhoBrokeIt || !hasOneMark {
			t.Fatalf("line to %s: %v", want.to, e)
		}
		mark := e.Policies[0].Marks[0]
		lines := strings.Join(strings.Split(e.Policies[0].Yaml, "\n")[mark.First-1:mark.Last], "\n")
		if mark.Allows || !strings.Contains(lines, want.marked) || strings.Contains(lines, "protocol") {
			t.Errorf("line to %s: %v marks\n%s", want.to, mark, lines)
		}
	}
	line, err := s.line(t.Context(), strict.ref)
	isRefused := err == nil && line.Refused != 0 && line.Refusal != nil
	if !isRefused || line.WorkedUntilUnixNs != 0 {
		t.Errorf("a request that never worked: %v, %v", line, err)
	}
	if err := seen(func(e *varvev1.DatapathEvent) bool {
		isTheQuery := e.Type == "dns" && e.Dns.Name == "n1.domain.com"
		return isTheQuery && e.Reason != "" && len(e.Rules) > 0
	}); err != nil {
		t.Errorf("monitor: %v", err)
	}
	s.servesFlowMetrics(
		`hubble_drop_total{.*destination_workload="strict",protocol="HTTP",reason="POLICY_DENIED",.*source_workload="client"} 2$`,
		`hubble_dns_queries_total{.*rcode="Policy denied",source_namespace="default",source_workload="client"} [3-9]$`,
		`hubble_http_requests_total{.*destination_workload="two",method="GET",protocol="HTTP/2",reporter="server",.*status="200"} 3$`,
	)
	s.shows("by cnp/default/client egress[0]", "observe", "--dns-query", `^n1\.domain\.com\.$`, "--verdict", "DROPPED")
	s.shows("denied since", "audit", "why", "--from", "client", "--to", resolver.ref, "--port", "53/udp", "--dns-name", "n1.domain.com")
	s.shows("no rule allows the name", "audit", "replay", "--since", "1h", s.edited("refusals.yaml", "domain", "other"))
}

// line returns the line of the map that leads to a workload.
func (s *stage) line(ctx context.Context, to string) (*varvev1.TrafficLine, error) {
	m, err := s.client.Traffic.Map(ctx, connect.NewRequest(&varvev1.TrafficMapRequest{Seconds: 3600}))
	if err != nil {
		return nil, err
	}
	for _, l := range m.Msg.Lines {
		if m.Msg.Parties[l.To].Name == to {
			return l, nil
		}
	}
	return nil, errors.New("there is no such line")
}

// shows waits until the output of a command contains a text, whatever its exit code is.
func (s *stage) shows(want string, args ...string) {
	s.Helper()
	s.Eventually(strings.Join(args, " "), func(ctx context.Context) error {
		out, _ := exec.CommandContext(ctx, binary, append(args, "--socket", filepath.Join(s.dir, "varve.sock"))...).CombinedOutput()
		if !strings.Contains(string(out), want) {
			return fmt.Errorf("%q is missing in:\n%s", want, out)
		}
		return nil
	})
}

// edited returns the path of a copy of a file in testdata, in which a text is replaced.
func (s *stage) edited(file, text, by string) string {
	s.Helper()
	content, err := os.ReadFile(filepath.Join("testdata", file))
	path := filepath.Join(s.TempDir(), file)
	s.Must(err, os.WriteFile(path, []byte(strings.ReplaceAll(string(content), text, by)), 0o600))
	return path
}
