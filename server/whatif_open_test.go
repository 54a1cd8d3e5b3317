package server

import (
	"context"
	"net/netip"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/dataplane"
	"github.com/varve-net/varve/log/eventpb"
)

// withEntries is a kernel whose conntrack has some entries.
type withEntries struct {
	kernel
	entries []dataplane.Flow
}

func (k withEntries) Flows(_ context.Context, fn func(dataplane.Flow) error) error {
	for _, f := range k.entries {
		if err := fn(f); err != nil {
			return err
		}
	}
	return nil
}

func openEntry(src, dst string, identity uint32) dataplane.Flow {
	return dataplane.Flow{
		Src:         netip.MustParseAddrPort(src + ":40000"),
		Dst:         netip.MustParseAddrPort(dst),
		Protocol:    6,
		SrcIdentity: identity,
		SeenReply:   true,
		ExpiresIn:   time.Minute,
	}
}

// openKit has web and db, the address 192.0.2.1, and some open connections.
func openKit(t *testing.T, entries ...dataplane.Flow) *kit {
	k := newKit(t, func(c *Config) { c.Kernel = withEntries{entries: entries} })
	k.node(t, &eventpb.Event{Payload: &eventpb.Event_NodeJoined{NodeJoined: &eventpb.NodeJoined{
		Name: testNode, Addresses: [][]byte{{192, 0, 2, 1}}, EndpointCidrs: []string{"10.1.0.0/24"},
	}}})
	k.endpoint(t, "web", "web", "10.1.0.2", 2)
	k.endpoint(t, "db", "db", "10.1.0.3", 3)
	return k
}

func ingressOfDB(rule string) string {
	return "{apiVersion: cilium.io/v2, kind: CiliumNetworkPolicy, metadata: {name: db}, " +
		"spec: {endpointSelector: {matchLabels: {app: db}}, ingress: [{" + rule + "}]}}\n"
}

// replayed returns the groups of a replay as "SAMPLE" or "? MISSING".
func (k *kit) replayed(t *testing.T, manifest string) string {
	t.Helper()
	r, err := k.Audit.Replay(t.Context(), connect.NewRequest(&varvev1.AuditReplayRequest{Manifest: manifest}))
	if err != nil {
		t.Fatal(err)
	}
	var all []string
	for _, g := range r.Msg.Groups {
		all = append(all, g.Samples[0])
	}
	for _, g := range r.Msg.UndecidedGroups {
		all = append(all, "? "+strings.Join(g.Missing, ", "))
	}
	return strings.Join(all, "; ")
}

func TestReplayOfAForwardedConnection(t *testing.T) {
	t.Parallel()
	unknown := openEntry("192.0.2.1", "10.1.0.3:80", 14)
	unknown.Hidden = true
	known := unknown
	known.Client = netip.MustParseAddr("198.51.100.1")
	byNode, byAddress := ingressOfDB("fromEntities: [host, remote-node]"), ingressOfDB("fromCIDR: [198.51.100.1/32]")
	k := openKit(t, known)
	if got := k.replayed(t, byNode); got != "198.51.100.1 -> default/db 10.1.0.3" {
		t.Errorf("only nodes are allowed: got %q", got)
	}
	if got := k.replayed(t, byAddress); got != "" {
		t.Errorf("the client is allowed: got %q", got)
	}
	if got := openKit(t, unknown).replayed(t, byAddress); got != "? address of the client" {
		t.Errorf("the client is unknown: got %q", got)
	}
}

func TestSuggestHasOpenConnections(t *testing.T) {
	t.Parallel()
	unknown := openEntry("192.0.2.1", "10.1.0.3:8004", 14)
	unknown.Hidden = true
	k := openKit(t, unknown,
		openEntry("10.1.0.2", "10.1.0.3:8001", 256),
		openEntry("10.1.0.2", "192.0.2.1:8002", 256),
		openEntry("198.51.100.1", "10.1.0.3:8003", abi.IdentityWorldIPv4),
		openEntry("10.1.0.2", "10.1.0.99:9001", 256), // its server is gone
		openEntry("198.51.100.1", "192.0.2.1:9002", abi.IdentityWorldIPv4),
	)
	r, err := k.WhatIf.Suggest(t.Context(), connect.NewRequest(&varvev1.SuggestRequest{Since: "1s"}))
	if err != nil {
		t.Fatal(err)
	}
	for text, want := range map[string]int{
		"8001": 2, "8002": 1, "- host": 1, "- remote-node": 1, "8003": 1, "198.51.100.1/32": 1, "8004": 1, "- world": 1, "/32": 1, "900": 0,
	} {
		if got := strings.Count(r.Msg.Manifest, text); got != want {
			t.Errorf("%q is there %d times, want %d:\n%s", text, got, want, r.Msg.Manifest)
		}
	}
}

func TestReplayDoubtsWhatItPassesOver(t *testing.T) {
	t.Parallel()
	k := openKit(t)
	const service = "{apiVersion: v1, kind: Service, metadata: {name: db}, spec: {clusterIP: None, selector: {app: db}, ports: [{port: 80}]}}"
	if _, err := k.Services.Apply(t.Context(), connect.NewRequest(&varvev1.ApplyServicesRequest{Manifest: service})); err != nil {
		t.Fatal(err)
	}
	for object, want := range map[string]string{
		service: "",
		strings.Replace(service, "app: db", "app: nobody", 1):                              "? effect of Service db",
		strings.Replace(service, "port: 80", "port: eighty", 1):                            "? effect of Service db",
		"{apiVersion: v1, kind: Namespace, metadata: {name: default}}":                     "",
		"{apiVersion: v1, kind: Namespace, metadata: {name: default, labels: {team: a}}}":  "? effect of Namespace default",
		"{apiVersion: v1, kind: ConfigMap, metadata: {name: settings, labels: {team: a}}}": "",
	} {
		if got := k.replayed(t, ingressOfDB("")+"---\n"+object); got != want {
			t.Errorf("%s: got %q, want %q", object, got, want)
		}
	}
}

func TestSinceAfterTheEnd(t *testing.T) {
	t.Parallel()
	since := time.Now().Add(time.Hour).Format(time.RFC3339)
	s := newKit(t).server.wired().shared.records
	if _, err := s.Period(since, ""); err == nil || !strings.Contains(err.Error(), "since: is in the future") {
		t.Errorf("an agent: %v", err)
	}
	s.Archive = true
	if _, err := s.Period(since, ""); err == nil || !strings.Contains(err.Error(), "since: is after the end of the flow record") {
		t.Errorf("files with flows: %v", err)
	}
	s.Flows = nil
	if _, err := s.Period(since, ""); err == nil || !strings.Contains(err.Error(), "there is no flow record") {
		t.Errorf("an export: %v", err)
	}
}
