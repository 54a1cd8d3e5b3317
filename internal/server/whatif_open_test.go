package server

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/log/eventpb"
)

// withEntries is a kernel whose conntrack has some entries.
type withEntries struct {
	kernel
	entries []datapath.Flow
}

func (k withEntries) Flows(_ context.Context, fn func(datapath.Flow) error) error {
	for _, f := range k.entries {
		if err := fn(f); err != nil {
			return err
		}
	}
	return nil
}

func openEntry(src, dst string, identity uint32) datapath.Flow {
	return datapath.Flow{
		Src:         netip.MustParseAddrPort(src + ":40000"),
		Dst:         netip.MustParseAddrPort(dst),
		Protocol:    6,
		SrcIdentity: identity,
		SeenReply:   true,
		ExpiresIn:   time.Minute,
	}
}

// openKit has web and db, the address 192.0.2.1, and some open connections.
func openKit(t *testing.T, entries ...datapath.Flow) *kit {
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

func TestEachReaderOfFlowsSeesTheSameOpenConnections(t *testing.T) {
	t.Parallel()
	entry := func(port string, change func(*datapath.Flow)) datapath.Flow {
		f := openEntry("10.1.0.2", "10.1.0.3:"+port, 256)
		change(&f)
		return f
	}
	k := openKit(t,
		entry("8001", func(f *datapath.Flow) { f.Protocol, f.SeenReply = 17, false }),
		entry("8002", func(f *datapath.Flow) { f.SrcTCP = abi.TCPFin }),
		entry("9001", func(f *datapath.Flow) { f.SeenReply = false }),
		entry("9002", func(f *datapath.Flow) { f.SrcTCP, f.DstTCP = abi.TCPFin, abi.TCPFin }),
		entry("9003", func(f *datapath.Flow) { f.Protocol, f.Refused = 17, true }),
	)
	var rules []string
	for _, port := range []string{"8001", "8002", "9001", "9002", "9003"} {
		rules = append(rules, "toPorts: [{ports: [{port: '"+port+"'}]}]")
	}
	manifest := ingressOfDB(strings.Join(rules, "}, {"))
	if _, err := k.Policies.Apply(t.Context(), connect.NewRequest(&varvev1.ApplyPolicyRequest{Manifest: manifest})); err != nil {
		t.Fatal(err)
	}
	replay, errReplay := k.Audit.Replay(t.Context(), connect.NewRequest(&varvev1.AuditReplayRequest{Manifest: ingressOfDB("")}))
	suggested, errSuggest := k.WhatIf.Suggest(t.Context(), connect.NewRequest(new(varvev1.SuggestRequest)))
	unused, errUnused := k.Rules.Unused(t.Context(), connect.NewRequest(new(varvev1.UnusedRulesRequest)))
	if err := errors.Join(errReplay, errSuggest, errUnused); err != nil {
		t.Fatal(err)
	}
	for i, port := range []string{"8001", "8002", "9001", "9002", "9003"} {
		cut := slices.ContainsFunc(replay.Msg.Groups, func(g *varvev1.AuditReplayGroup) bool { return strings.HasPrefix(g.Port, port) })
		idle := slices.ContainsFunc(unused.Msg.Rules, func(r *varvev1.UnusedRule) bool { return strings.HasSuffix(r.Rule, fmt.Sprint(i, "]")) })
		allowed := strings.Contains(suggested.Msg.Manifest, port)
		if isOpen := port[0] == '8'; cut != isOpen || allowed != isOpen || idle == isOpen {
			t.Errorf("port %s: cut %t, suggested %t, idle %t", port, cut, allowed, idle)
		}
	}
}

func TestReplayTestsWhatApplyWouldDo(t *testing.T) {
	t.Parallel()
	const (
		service = "{apiVersion: v1, kind: Service, metadata: {name: db}, " +
			"spec: {clusterIP: 10.96.0.7, selector: {app: db}, ports: [{port: 80}]}}"
		namespace = "{apiVersion: v1, kind: Namespace, metadata: {name: default, labels: {team: a}}}"
	)
	k := openKit(t, openEntry("10.1.0.2", "10.1.0.3:80", 256))
	allow := ingressOfDB("fromEndpoints: [{matchLabels: {io.cilium.k8s.namespace.labels.team: a}}]")
	closed := strings.Replace(ingressOfDB(""), "name: db", "name: closed", 1)
	rename := strings.NewReplacer("team: a", "team: b")
	folder := func(texts ...string) *varvev1.ApplyObjectsRequest {
		files := []*varvev1.ManifestFile{{Name: "all", Text: strings.Join(texts, "\n---\n")}}
		return &varvev1.ApplyObjectsRequest{Set: "all", Prune: true, Files: files}
	}
	if _, err := k.Objects.Apply(t.Context(), connect.NewRequest(folder(service, namespace, allow, closed))); err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]struct {
		apply *varvev1.ApplyObjectsRequest
		want  string
	}{
		"no change":           {folder(service, namespace, allow, closed), ""},
		"a harmless prune":    {folder(service, namespace, allow), ""},
		"a pruned policy":     {folder(service, namespace, closed), "default/app=db"},
		"a pruned Namespace":  {folder(service, allow, closed), "default/app=db"},
		"a pruned Service":    {folder(namespace, allow, closed), "service default/db"},
		"another selector":    {folder(strings.Replace(service, "app: db", "app: x", 1), namespace, allow, closed), "service default/db"},
		"label and its rules": {folder(service, rename.Replace(namespace), rename.Replace(allow)), ""},
	} {
		r, err := k.Audit.Replay(t.Context(), connect.NewRequest(&varvev1.AuditReplayRequest{Apply: c.apply, OnlyChange: true}))
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		var cut []string
		for _, g := range r.Msg.Groups {
			cut = append(cut, g.To)
		}
		if got := strings.Join(cut, "; "); got != c.want || len(r.Msg.Doubts) > 0 {
			t.Errorf("%s: got %q, want %q; doubts: %v", name, got, c.want, r.Msg.Doubts)
		}
	}
}

func TestSinceAfterTheEnd(t *testing.T) {
	t.Parallel()
	since := time.Now().Add(time.Hour).Format(time.RFC3339)
	s := newKit(t).server.wired().api.Use[*flows.ClusterRecords]()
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
