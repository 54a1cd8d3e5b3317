package timeline_test

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/timeline"
	"github.com/varve-net/varve/internal/testkit/memlog"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/verdict"
)

// story is a log with two nodes, whose revisions have names.
type story struct {
	*memlog.Log
	t     *testing.T
	names map[uint64]string
	nodes map[string]string // by pod
}

func newStory(t *testing.T) *story {
	t.Parallel()
	s := &story{Log: memlog.New(t, "default"), t: t, names: map[uint64]string{0: "-"}, nodes: map[string]string{}}
	for i, name := range []string{"n1", "n2"} {
		s.Node(name, testevent.Node(name, func(j *eventpb.NodeJoined) { j.Addresses = [][]byte{{192, 168, 0, byte(1 + i)}} }))
	}
	return s
}

func (s *story) name(name string) { s.names[uint64(len(s.Records))] = name }

// add starts a pod. Its label app is the first word of its name.
func (s *story) add(node, pod string, labels ...string) {
	s.Node(node, testevent.Endpoint(node, pod, byte(len(s.Records)), func(e *eventpb.EndpointCreated) {
		e.Incarnation = uint64(len(s.Records))
		e.Labels["app"], _, _ = strings.Cut(pod, "-")
		for _, label := range labels {
			key, value, _ := strings.Cut(label, "=")
			e.Labels[key] = value
		}
	}))
	s.nodes[pod] = node
	s.name("+" + pod)
}

func (s *story) remove(pod string) {
	e, _ := s.View().Endpoint(fsm.EndpointRef{Namespace: "default", Name: pod})
	deleted := &eventpb.EndpointDeleted{Ref: &eventpb.EndpointRef{Namespace: "default", Name: pod}, Incarnation: e.Incarnation}
	s.Node(s.nodes[pod], &eventpb.Event{Payload: &eventpb.Event_EndpointDeleted{EndpointDeleted: deleted}})
	s.name("-" + pod)
}

// allow sets the policy of an app.
func (s *story) allow(step, app, rules string) {
	s.Admin(testevent.Policies(s.t, fmt.Sprintf(`{apiVersion: cilium.io/v2, kind: CiliumNetworkPolicy, metadata: {name: %s},
		spec: {endpointSelector: {matchLabels: {app: %[1]s}}, %s}}`, app, rules))...)
	s.name(step)
}

func from(app string, ports ...int) string {
	return fmt.Sprintf("{fromEndpoints: [{matchLabels: {app: %s}}], %s}", app, toPorts(ports...))
}

func toPorts(ports ...int) string {
	var all []string
	for _, p := range ports {
		all = append(all, fmt.Sprintf(`{port: "%d", protocol: TCP}`, p))
	}
	return "toPorts: [{ports: [" + strings.Join(all, ", ") + "]}]"
}

func ingress(rules ...string) string { return "ingress: [" + strings.Join(rules, ", ") + "]" }

// expose sets a Service of type NodePort, from port 80 to a port of an app.
func (s *story) expose(step, app string, target uint32) {
	s.Admin(&eventpb.Event{Payload: &eventpb.Event_ServiceSet{ServiceSet: &eventpb.ServiceSet{
		Ref:             &eventpb.ServiceRef{Namespace: "default", Name: "front"},
		Type:            eventpb.ServiceType_NODE_PORT,
		ClusterIps:      [][]byte{netip.MustParseAddr("10.96.0.7").AsSlice()},
		Selector:        map[string]string{"app": app},
		SelectEndpoints: true,
		Ports:           []*eventpb.ServicePort{{Protocol: uint32(policy.ProtoTCP), Port: 80, TargetPort: target, NodePort: 30080}},
	}}})
	s.name(step)
}

func (s *story) query(from, to string) timeline.Query {
	return timeline.Query{From: end(s.t, from), To: end(s.t, to)}
}

func (s *story) period(p timeline.Period) string {
	return s.names[uint64(p.From.Cause)] + " " + s.names[uint64(p.Until.Cause)]
}

func (s *story) text(r *timeline.Row) string {
	words := []string{r.From.Name, r.From.Except, string(r.Via.Kind), ">", r.To.Name, r.To.Except}
	for _, p := range r.Ports {
		words = append(words, fmt.Sprint(p.First))
	}
	if len(r.Ports) > 3 {
		words = append(words[:6], "all")
	}
	if r.Limits&verdict.OnlyByAudit != 0 {
		words = append(words, "audit")
	}
	words = append(words, ":", s.period(r.Period()))
	for _, p := range r.Pauses() {
		words = append(words, "("+s.period(p)+")")
	}
	return strings.ReplaceAll(strings.Join(strings.Fields(strings.Join(words, " ")), " "), "default/", "")
}

func (s *story) want(from, to string, want ...string) {
	s.t.Helper()
	var got []string
	for _, r := range follow(s.t, s.Views[0], s.Records, s.query(from, to)).Rows {
		got = append(got, s.text(&r))
	}
	if diff := cmp.Diff(want, got); diff != "" {
		s.t.Errorf("%q to %q:\n%s", from, to, diff)
	}
}

func TestEachPortHasItsOwnPeriod(t *testing.T) {
	s := newStory(t)
	s.allow("first", "db", ingress(from("web", 5432)))
	s.add("n1", "db-0")
	s.add("n2", "web-0")
	s.add("n2", "tool")
	s.allow("wider", "db", ingress(from("web", 5432, 9187), from("tool", 5432)))
	s.allow("back", "db", ingress(from("web", 5432)))
	s.want("", "db",
		"tool > db 5432 : wider back",
		"web > db 5432 : +web-0 -",
		"web > db 9187 : wider back",
		"host > db all : +db-0 -")
	s.want("selector:app in (tool)", "default/selector:app=db", "tool > db 5432 : wider back")
}

func TestARolloutSplitsNoRow(t *testing.T) {
	s := newStory(t)
	s.allow("first", "db", ingress(from("web", 5432, 5433), "{fromEntities: [world], "+toPorts(443)+"}"))
	s.expose("service", "db", 443)
	s.add("n1", "db-0")
	s.add("n1", "web-7d4b9c6f5d-bbbbb", "version=1")
	s.add("n2", "web-6d4b9c6f5d-ccccc", "version=2")
	s.remove("web-7d4b9c6f5d-bbbbb")
	s.remove("db-0")
	s.allow("meanwhile", "db", ingress(from("web", 5432), "{fromEntities: [world], "+toPorts(443)+"}"))
	s.add("n2", "db-0", "version=2")
	s.remove("web-6d4b9c6f5d-ccccc")
	s.want("", "db",
		"0.0.0.0/0 node-port > db 443 : +db-0 - (-db-0 +db-0)",
		"0.0.0.0/0 route > db 443 : +db-0 - (-db-0 +db-0)",
		"web > db 5432 : +web-7d4b9c6f5d-bbbbb -web-6d4b9c6f5d-ccccc (-db-0 +db-0)",
		"web > db 5433 : +web-7d4b9c6f5d-bbbbb -db-0",
		"host > db all : +db-0 - (-db-0 +db-0)")
}

func TestAuditModeHasItsOwnRows(t *testing.T) {
	s := newStory(t)
	s.allow("first", "db", ingress(from("web", 5432)))
	s.add("n1", "db-0")
	s.add("n1", "tool")
	for _, step := range []string{"on", "off"} {
		s.Node("n1", testevent.Node("n1", func(j *eventpb.NodeJoined) {
			j.Addresses, j.PolicyAuditMode = [][]byte{{192, 168, 0, 1}}, step == "on"
		}))
		s.name(step)
	}
	s.want("tool", "db", "tool > db all audit : on off")
}

func TestRangesAndNames(t *testing.T) {
	s := newStory(t)
	rules := []string{
		"{toCIDRSet: [{cidr: 203.0.113.0/24, except: [203.0.113.128/25]}], " + toPorts(443) + "}",
		`{toFQDNs: [{matchPattern: "*.example.com"}], ` + toPorts(8443) + "}",
	}
	s.allow("first", "web", "egress: ["+strings.Join(rules, ", ")+"]")
	s.add("n1", "web-0")
	s.allow("more", "web", "egress: ["+strings.Join(rules, ", ")+", {toCIDR: [203.0.113.7/32], "+toPorts(22, 443)+"}]")
	wide, narrow := "web > 203.0.113.0/24 203.0.113.128/25 443 : +web-0 -", "web > 203.0.113.7/32 22 : more -"
	s.want("web", "", wide, narrow, "web > *.example.com 8443 : +web-0 -")
	s.want("", "203.0.113.200", "web > *.example.com 8443 : +web-0 -")
	s.want("", "api.example.com", wide, narrow, "web > api.example.com 8443 : +web-0 -")
	s.want("", "example.org", wide, narrow)
}

func TestAServiceIsItsBackendsAtTheirPorts(t *testing.T) {
	s := newStory(t)
	s.add("n1", "old-0")
	s.add("n1", "new-0")
	s.add("n2", "web-0")
	s.expose("first", "old", 8080)
	s.expose("moved", "new", 8081)
	s.want("web", "service:front", "web > new 8081 : moved -", "web > old 8080 : first moved")
	s.want("world", "svc/front",
		"0.0.0.0/0 node-port > new 8081 : moved -", "0.0.0.0/0 route > new 8081 : moved -",
		"0.0.0.0/0 node-port > old 8080 : first moved", "0.0.0.0/0 route > old 8080 : first moved")
}

func TestShortestPaths(t *testing.T) {
	s := newStory(t)
	s.allow("", "db", ingress(from("api", 5432)))
	s.allow("", "api", ingress(from("web", 8080)))
	s.allow("", "web", "ingress: [{fromEntities: [world], "+toPorts(443)+"}]")
	for _, pod := range []string{"db-0", "api-0", "web-0"} {
		s.add("n1", pod)
	}
	s.expose("service", "web", 443)
	s.allow("short", "db", ingress(from("api", 5432), from("web", 5432)))
	s.allow("back", "db", ingress(from("api", 5432)))
	run := func(queries ...timeline.Query) (all []timeline.Result, _ error) {
		for _, q := range queries {
			all = append(all, follow(t, s.Views[0], s.Records, q))
		}
		return all, nil
	}
	for hops, want := range map[int][]string{
		2: {"node-port web db: short back"},
		5: {
			"route web api db: +web-0 service", "node-port web api db: service short",
			"node-port web db: short back", "node-port web api db: back -",
		},
	} {
		paths, err := timeline.Paths(s.query("world", "db"), hops, run)
		var got []string
		for _, p := range paths {
			words := []string{string(p.Rows[0].Via.Kind)}
			for _, r := range p.Rows {
				words = append(words, strings.TrimPrefix(r.To.Name, "default/"))
			}
			got = append(got, strings.Join(words, " ")+": "+s.period(p.Period))
		}
		if diff := cmp.Diff(want, got); err != nil || diff != "" {
			t.Errorf("%d hops: %v\n%s", hops, err, diff)
		}
	}
}

func FuzzParseEnd(f *testing.F) {
	for _, words := range []string{"shop/db", "shop/selector:app in (a, b)", "service:a/b", "10.0.0.0/8", "::1", "a.example.com", "shop/*"} {
		f.Add(words)
	}
	f.Fuzz(func(t *testing.T, words string) {
		parsed, err := timeline.ParseEnd(fsm.View{}, words)
		if err == nil && (parsed.Kind == timeline.Anybody) != (words == "") {
			t.Errorf("%q has the kind %d", words, parsed.Kind)
		}
	})
}
