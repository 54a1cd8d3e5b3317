package dns

import (
	"context"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
)

// Suggested policies have names and the rules for requests, replay clean, and hold for the next version.
func TestSuggestionsOutliveADeployment(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	s.namespace("kube-system")
	resolver, api := s.add("kube-system/kube-dns", "k8s-app", "kube-dns"), s.add("default/api", "app", "api")
	s.authority(resolver.NS, netip.IPv6Unspecified())
	s.pages(api.NS)
	varve := func(args ...string) (string, int) {
		cmd := exec.CommandContext(t.Context(), binary, append(args, "--socket", filepath.Join(s.dir, "varve.sock"))...)
		out, _ := cmd.Output()
		return string(out), cmd.ProcessState.ExitCode()
	}
	start := func(version string) *pod {
		p := s.add("default/client-"+version, "app", "client")
		if out, code := varve("endpoint", "label", p.ref, "version="+version); code != 0 {
			t.Fatalf("exit code %d: %s", code, out)
		}
		s.inForce()
		return p
	}
	works := func(client *pod) {
		t.Helper()
		s.resolves(client, resolver.addr[0], "n1.domain.com", site(1))
		s.reaches(client, site(1)[0])
		for path, want := range map[string]string{"/shop": "200", "/shop/a?b": "200", "/never": "403"} {
			if got, err := get(s.browser(client.NS, false), "GET", api.addr[0], path); err != nil || !strings.HasPrefix(got, want) {
				t.Fatalf("%s: got %q, %v; want %s", path, got, err, want)
			}
		}
	}
	s.apply("suggest.yaml")
	old := start("v1")
	works(old)
	_, err := s.client.Endpoints.Delete(t.Context(),
		connect.NewRequest(&varvev1.DeleteEndpointRequest{Namespace: "default", Name: "client-v1"}))
	if err != nil {
		t.Fatal(err)
	}

	start("v1b") // a workload without a pod would be gone

	// The record knows which requests had a query string.
	s.shows("GET 10", "audit", "replay", s.edited("suggest.yaml", "/shop.*", "/shop(/a)?"))
	if out, code := varve("audit", "replay", s.edited("suggest.yaml", "/shop.*", "/shop|/shop/.*")); code != 0 {
		t.Errorf("exit code %d for a rule that cuts nothing:\n%s", code, out)
	}
	out, code := varve("audit", "replay", s.edited("suggest.yaml", "/shop.*", `/shop|/shop/a\?c`))
	if code != 4 || !strings.Contains(out, "query string") {
		t.Errorf("exit code %d for a rule that reads the query:\n%s", code, out)
	}

	file := filepath.Join(t.TempDir(), "seen.yaml")
	s.Eventually("the suggestion has the name", func(context.Context) error {
		out, _ := varve("policy", "suggest")
		if !strings.Contains(out, "matchName: n1.domain.com") || strings.Contains(out, "CIDR") || strings.Contains(out, "version") {
			return fmt.Errorf("got:\n%s", out)
		}
		return os.WriteFile(file, []byte(out), 0o600)
	})
	for _, args := range [][]string{
		{"audit", "replay", file}, {"audit", "replay", file, "--delete", "api,client"},
		{"policy", "apply", file}, {"policy", "delete", "api", "client"},
	} {
		if out, code := varve(args...); code != 0 {
			t.Fatalf("%s exits with %d:\n%s", args, code, out)
		}
	}
	next := start("v2")
	works(next)
	s.resolves(next, resolver.addr[0], "n2.domain.com", site(2))
	s.dropped(next, site(2)[0])
}
