package server

import (
	"bytes"
	"context"
	"maps"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"connectrpc.com/connect"
	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/varve-net/varve/api/apilevel"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/api/access"
	"github.com/varve-net/varve/internal/kit/tenant"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/internal/testkit/testwait"
	"github.com/varve-net/varve/internal/x/fanin"
	"github.com/varve-net/varve/log/eventpb"
)

type fields = map[string]any

// procedures returns each method of each service that is linked into the server.
func procedures() (all []protoreflect.MethodDescriptor) {
	for file := range protoregistry.GlobalFiles.RangeFiles {
		for i := range file.Services().Len() {
			methods := file.Services().Get(i).Methods()
			for j := range methods.Len() {
				all = append(all, methods.Get(j))
			}
		}
	}
	return all
}

// requestsFor returns each combination of the values whose fields the request of a method has.
func requestsFor(m protoreflect.MethodDescriptor, choices [][]fields) []fields {
	all := []fields{{}}
	for _, choice := range choices {
		var longer []fields
		for _, values := range choice {
			lacks := func(name string) bool { return m.Input().Fields().ByJSONName(name) == nil }
			if slices.ContainsFunc(slices.Collect(maps.Keys(values)), lacks) {
				continue
			}
			for _, shorter := range all {
				request := maps.Clone(shorter)
				maps.Copy(request, values)
				longer = append(longer, request)
			}
		}
		if longer != nil {
			all = longer
		}
	}
	return all
}

// nosyChoices are what team A may put into a request. None has the marker.
func (k *teams) nosyChoices() [][]fields {
	var connections, moments []fields
	others := []string{
		"b/db", "workload:b/client", "10.1.0.21", "10.1.0.22", "service:b/db",
		"10.96.0.21", "db.b.svc.cluster.local", "b/gone-0", "b/hidden-zzmar",
		"service:b/empty-zzmar", "service:kube-system/kube-dns", "example.com", "node:n1", "a/api", "a/wep", "service:a/api", "service:a/bait",
	}
	for _, other := range others {
		for _, end := range []string{"a/web", "b/client"} {
			connections = append(connections, fields{"from": end, "to": other}, fields{"from": other, "to": end})
		}
	}
	connections = append(connections, fields{"to": "a/web"}, fields{"from": "a/web"}, fields{"to": "namespace:a"})
	for _, at := range append(k.moments[:len(k.moments)-1:len(k.moments)-1], "") {
		moments = append(moments, fields{"at": at})
	}
	dns := fields{"port": "53/udp", "request": fields{"dnsName": "example.com"}}
	everything := func(rules string) string { return cnp("a", "api", "{endpointSelector: {}, "+rules+"}") }
	return [][]fields{
		connections,
		moments,
		{{"port": "80/tcp"}, {"port": "80/tcp", "request": fields{"path": "/orders"}}, dns},
		{{"name": "a/web"}, {"name": "a/api"}, {"name": "b/db"}, {"name": "b/client"}},
		{{"document": true, "port": ""}, {"document": false, "port": ""}},
		{{"since": "1", "at": "", "names": []string{}}, {"names": []string{}}},
		{{"allNodes": true}, {"allNodes": false}},
		{{"filter": fields{}}, {"filter": fields{"map": fields{}}}, {"filter": fields{"seenBy": fields{"namespaces": []string{"b"}}}}},
		{{"namespaces": []string{}}, {"namespaces": []string{"b"}}},
		{
			{"manifest": strictPolicy},
			{"manifest": everything("ingress: [{}], egress: [{}]")},
			{"manifest": everything("ingress: [{fromEntities: [all]}], egress: [{toEntities: [all]}]")},
			{"manifest": cnp("b", "guard", "{endpointSelector: {}, ingress: [{}]}")},
			{"delete": []fields{{"kind": "CILIUM_NETWORK_POLICY", "namespace": "a", "name": "api"}}},
			{"delete": []fields{{"kind": "CILIUM_NETWORK_POLICY", "namespace": "b", "name": "isolate"}}},
		},
	}
}

var wholeCallRefused = regexp.MustCompile(`so you may not call|you may only read|only nodes of the cluster may call`)

func TestNoCallShowsAnotherTeam(t *testing.T) {
	t.Parallel()
	k := newTeams(t)
	team, admin := k.reader(tenant.Of("a")), k.reader(nil)
	answered, hidden := map[string]bool{}, map[string]bool{}
	all := procedures()
	for _, m := range all {
		name := string(m.Parent().Name()) + "." + string(m.Name())
		procedure := "/" + string(m.Parent().FullName()) + "/" + string(m.Name())
		for _, request := range requestsFor(m, k.nosyChoices()) {
			status, text := post(t, team, procedure, request)
			if hasMarker(text) {
				t.Errorf("%s %v shows the marker:\n%s", name, request, text)
				break
			}
			if status == http.StatusForbidden && wholeCallRefused.MatchString(text) {
				break
			}
			answered[name] = answered[name] || (status == http.StatusOK && !strings.Contains(text, `{"error"`))
			if answered[name] && !hidden[name] {
				_, whole := post(t, admin, procedure, request)
				hidden[name] = hasMarker(whole)
			}
		}
	}
	want := map[string]bool{
		"AuditService.Why": true, "AuditService.Replay": true, "WhatIfService.Replay": true,
		"FlowService.Observe": true, "WorkloadService.Get": true, "OutageService.List": true,
		"TrafficService.Timeline": true, "TrafficService.Map": true,
		"TrafficService.Explain": true, "AgentService.Status": true, "AgentService.OpenPage": true,
		"ReachService.List": true, "ReachService.CheckAssertions": true,
	}
	if diff := cmp.Diff(want, answered); diff != "" || len(all) < 90 {
		t.Errorf("of %d calls, these are answered (-want +got):\n%s", len(all), diff)
	}
	want["AgentService.Status"], want["AgentService.OpenPage"] = false, false
	if diff := cmp.Diff(want, hidden); diff != "" {
		t.Errorf("these calls show an admin the marker (-want +got):\n%s", diff)
	}
	for _, path := range []string{access.ProfilesPath, "/varve.v1.FutureService/List", "/varve.v1.AuditService/../LogService/Read"} {
		if status, text := post(t, team, path, fields{}); status != http.StatusForbidden {
			t.Errorf("%s: %d %s", path, status, text)
		}
	}
}

// The marker cannot show what a team is told about foreign connections, or that it is told enough about its own.
func TestWhatATeamIsTold(t *testing.T) {
	t.Parallel()
	k := newTeams(t)
	team := k.reader(tenant.Of("a"))
	const (
		why     = varvev1connect.AuditServiceWhyProcedure
		explain = varvev1connect.TrafficServiceExplainProcedure
		replay  = varvev1connect.AuditServiceReplayProcedure
		observe = varvev1connect.FlowServiceObserveProcedure
		refused = "no end of this connection was there"
	)
	ask := func(from, to string, step int) fields {
		return fields{"from": from, "to": to, "port": "80/tcp", "at": k.moments[step]}
	}
	for _, tt := range []struct {
		name, procedure string
		request         fields
		want, never     []string
	}{
		{"a foreign deny", why, ask("a/web", "b/db", 1),
			[]string{
				"The ingress policy of b/db denies it: rule cnp/b/guard.", "somebody changed policy b/guard",
				"sets policy cnp/b/guard, outside your namespaces", "k8s:app=web",
			},
			[]string{"ingressDeny", "10.1.0.21", "varve undo"}},
		{"a foreign allow", why, ask("a/web", "service:b/db", 0), []string{`"outcome":"allowed"`}, []string{"cnp/b/", "10.1.0.21"}},
		{"a cluster-wide deny", why, ask("a/web", "b/db", 3), []string{"denies it: rule clnp/fence."}, []string{"Admin"}},
		{
			"an own deny", why, ask("a/web", "a/api", 2),
			[]string{`"actor":"anna"`, "isolated by cnp/a/api", "app: other", "wants a client with app=other", "The client has app=web"},
			[]string{"varve undo"},
		},
		{"a foreign client", why, ask("b/client", "service:a/api", 2), []string{`"actor":"anna"`, `"name":"b/client"`}, []string{"client-0"}},
		{"the kinds of kubectl", why, ask("a/deploy/web", "b/deploy/db", 1), []string{"a/web -> b/db:80"}, nil},
		{"a typing mistake", why, ask("a/wep", "a/api", 0), []string{"a/web"}, nil},
		{"a deleted pod", why, ask("a/web", "b/gone-0", 4), []string{"ask with --at"}, []string{"; by "}},
		{"foreign addresses", why, ask("10.1.0.22", "10.1.0.21", 0), []string{refused}, nil},
		{"a foreign pod that does not exist", why, ask("10.1.0.22", "b/none", 0), []string{refused}, nil},
		{"an own service with a foreign backend", why, ask("b/client", "service:a/bait", 0), []string{refused}, nil},
		{"an own policy", explain, fields{"from": "b/client", "to": "a/api", "port": "80/tcp"}, []string{`"from":"b/client"`}, nil},
		{"a drop without a policy", explain, fields{"from": "b/client", "to": "a/api", "port": "81/tcp"},
			[]string{"dropped for this reason"}, nil},
		{"a foreign proxy's problem", explain, fields{"from": "b/client", "to": "a/api", "port": "82/tcp"},
			[]string{"could not read"}, []string{marker}},
		{"a foreign line", explain, fields{"from": "b/client", "to": "b/db", "port": "80/tcp"}, []string{refused}, nil},
		{"the map", varvev1connect.TrafficServiceMapProcedure, fields{}, []string{"a/web", "b/db", "b/client"}, []string{"coredns"}},
		{"the timeline", varvev1connect.TrafficServiceTimelineProcedure, fields{},
			[]string{"sets policy cnp/a/api", `"to":"b/db"`}, []string{"cnp/b/"}},
		{"own flows", observe, fields{}, []string{`"workload":"b/db"`, `"path":"/orders"`, `"rules":["cnp/b/guard"]`}, []string{"10.1.0.2"}},
		{"the last flow", observe, fields{"last": 1}, []string{`"flow"`}, nil},
		{"a guess at a foreign path", observe, fields{"filter": fields{"httpPaths": []string{"refused-at-home"}}}, nil, []string{`"flow"`}},
		{"a replay", replay, fields{"manifest": strictPolicy}, []string{`"from":"b/client"`, `"to":"a/app=api"`, "isolated by cnp/a/api"}, nil},
		{"a guess at a foreign label", replay,
			fields{"manifest": strictPolicy + "\n---\n{apiVersion: v1, kind: Namespace, metadata: {name: b, labels: {team: b}}}"},
			[]string{"you may replay only objects in the namespace a"}, nil},
		{"a workload", varvev1connect.WorkloadServiceGetProcedure, fields{"name": "a/web"},
			[]string{"app=web", `"hiddenPolicies":1`}, []string{"ccnp"}},
	} {
		_, text := post(t, team, tt.procedure, tt.request)
		for _, part := range tt.want {
			if !strings.Contains(text, part) {
				t.Errorf("%s: the answer lacks %q:\n%s", tt.name, part, text)
			}
		}
		for _, part := range tt.never {
			if strings.Contains(text, part) {
				t.Errorf("%s: the answer has %q:\n%s", tt.name, part, text)
			}
		}
	}
}

func TestATeamLearnsThatItBlocksDNS(t *testing.T) {
	t.Parallel()
	k := newTeams(t)
	k.setPolicy("anna", cnp("a", "no-egress", "{endpointSelector: {matchLabels: {app: api}}, egress: [{toEndpoints: [{}]}]}"))
	for _, to := range []string{"api.a", "db.b"} { // only the second is denied itself
		_, text := post(t, k.reader(tenant.Of("a")), varvev1connect.AuditServiceWhyProcedure, fields{"from": "a/api", "to": to, "port": "80"})
		if !strings.Contains(text, "service kube-system/kube-dns does not get the query") || hasMarker(text) {
			t.Errorf("to %s: %s", to, text)
		}
	}
}

func TestAForeignHostPort(t *testing.T) {
	t.Parallel()
	k := newTeams(t)
	k.kit.node(t, testevent.Node(testNode, func(j *eventpb.NodeJoined) { j.Addresses = [][]byte{{192, 0, 2, 1}} }))
	question := fields{"from": "a/web", "to": "192.0.2.1", "port": "8021/tcp"}
	_, whole := post(t, k.reader(nil), varvev1connect.AuditServiceWhyProcedure, question)
	if !strings.Contains(whole, "leads to port 80/TCP of "+dbPod) {
		t.Errorf("an admin is not told where the port leads:\n%s", whole)
	}
	_, text := post(t, k.reader(tenant.Of("a")), varvev1connect.AuditServiceWhyProcedure, question)
	if hasMarker(text) || strings.Contains(text, "10.1.0.21") || !strings.Contains(text, `"endpoint":"b/db"`) {
		t.Errorf("a team should get the workload, and neither the pod nor its address:\n%s", text)
	}
}

// A team's counts are those of the flows that it can list.
func TestCountsOfATeam(t *testing.T) {
	t.Parallel()
	k := newTeams(t)
	_, bundle := k.scoped(t, "team", eventpb.Role_ROLE_READER, &eventpb.Scope{ReadNamespaces: []string{"a"}})
	c := k.as(t, bundle)
	var listed uint64
	err := fanin.Relay(t.Context(), c.Flows.Observe, new(varvev1.ObserveRequest), func(r *varvev1.ObserveResponse) error {
		if f := r.GetFlow(); f.GetRequest() == nil || f.Verdict == "DROPPED" {
			listed += f.GetCount()
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	sum := func(traffic varvev1connect.TrafficServiceClient, namespaces ...string) (n uint64) {
		timeline, err := traffic.Timeline(t.Context(), connect.NewRequest(&varvev1.TimelineRequest{Namespaces: namespaces}))
		if err != nil {
			t.Fatal(err)
		}
		for _, p := range timeline.Msg.Parts {
			n += p.Allowed + p.Refused + p.Broken
		}
		return n
	}
	ofTeam, chosen, all := sum(c.Traffic), sum(k.Traffic, "a"), sum(k.Traffic, "a", "b")
	eachSeesMore := ofTeam != 0 && ofTeam < chosen && chosen < all
	if ofTeam != listed || !eachSeesMore {
		t.Errorf("the team lists %d flows, and its timeline has %d; an admin's has %d for its namespace, and %d for both",
			listed, ofTeam, chosen, all)
	}
	replay := connect.NewRequest(&varvev1.AuditReplayRequest{Manifest: strictPolicy})
	own, err := c.Audit.Replay(t.Context(), replay)
	if err != nil {
		t.Fatal(err)
	}
	whole, err := k.Audit.Replay(t.Context(), connect.NewRequest(replay.Msg))
	if err != nil {
		t.Fatal(err)
	}
	if own.Msg.Flows >= whole.Msg.Flows || own.Msg.DifferingEvents != whole.Msg.DifferingEvents || own.Msg.DifferingEvents == 0 {
		t.Errorf("the team's replay has tested %d of %d flows, and found %d of %d events",
			own.Msg.Flows, whole.Msg.Flows, own.Msg.DifferingEvents, whole.Msg.DifferingEvents)
	}
}

// Whoever gets the name of a deleted namespace does not get its past.
func TestAnEarlierNamespaceIsForeign(t *testing.T) {
	t.Parallel()
	k := newTeams(t)
	created := time.Now()
	testwait.True(t, "a second, the shortest period of a map", func() bool { return time.Since(created) > time.Second })
	team := k.reader(&tenant.Limit{SinceNS: map[string]int64{"a": 0, "b": created.UnixNano()}})
	for procedure, request := range map[string]fields{
		varvev1connect.AuditServiceWhyProcedure:        {"from": "b/client", "to": "b/db", "port": "80", "at": k.moments[0]},
		varvev1connect.WorkloadServiceGetProcedure:     {"name": "b/db", "at": k.moments[0]},
		varvev1connect.FlowServiceObserveProcedure:     {},
		varvev1connect.TrafficServiceTimelineProcedure: {},
		varvev1connect.TrafficServiceMapProcedure:      {"at": k.moments[1], "seconds": 3600},
		varvev1connect.TrafficServiceExplainProcedure:  {"from": "b/client", "to": "b/db", "port": "80/tcp", "seconds": 3600},
	} {
		if _, text := post(t, team, procedure, request); hasMarker(text) {
			t.Errorf("%s shows the marker:\n%s", procedure, text)
		}
	}
	_, text := post(t, team, varvev1connect.TrafficServiceMapProcedure, fields{"seconds": 3600})
	if strings.Contains(text, `"port":"80/tcp","allowed"`) {
		t.Errorf("the map has earlier lines:\n%s", text)
	}
}

func TestALostNamespaceEndsARunningCall(t *testing.T) {
	t.Parallel()
	k := newKit(t)
	var limit atomic.Pointer[tenant.Limit]
	limit.Store(tenant.Of("a", "b"))
	server := httptest.NewServer(k.server.HandlerFor(func() (Actor, error) { return access.Reader("reader", limit.Load()), nil }))
	defer server.Close()
	ctx, cancel := context.WithTimeout(t.Context(), testwait.Patience)
	defer cancel()
	stream, err := varvev1connect.NewFlowServiceClient(server.Client(), server.URL).
		Observe(ctx, connect.NewRequest(&varvev1.ObserveRequest{Follow: true}))
	if err != nil {
		t.Fatal(err)
	}
	defer stream.Close()
	limit.Store(tenant.Of("a"))
	for stream.Receive() {
	}
	codeIs(t, stream.Err(), connect.CodePermissionDenied)
}

func TestALimitedCertificate(t *testing.T) {
	t.Parallel()
	k := newRemoteKit(t, newAuthority(t))
	id, bundle := k.scoped(t, "team", eventpb.Role_ROLE_READER, &eventpb.Scope{ReadNamespaces: []string{"a"}})
	var snapshot bytes.Buffer
	if err := k.log.View().WriteSnapshot(&snapshot); err != nil {
		t.Fatal(err)
	}
	restored, err := fsm.ReadSnapshot(&snapshot)
	if err != nil {
		t.Fatal(err)
	}
	if c, _ := restored.View().Credential(id); !slices.Equal(c.Scope.GetReadNamespaces(), []string{"a"}) {
		t.Errorf("after a snapshot: %+v", c)
	}
	codeIs(t, list(k.as(t, bundle)), connect.CodePermissionDenied)
	r := k.overNATS(t, bundle)
	if got := string(r.next(r.ask(subscribeSubject, `{}`, "")).Data); !strings.Contains(got, "you see only the namespace a") {
		t.Errorf("over NATS: %s", got)
	}
	for role, scope := range map[eventpb.Role]*eventpb.Scope{
		eventpb.Role_ROLE_ADMIN:    {ReadNamespaces: []string{"a"}},
		eventpb.Role_ROLE_DELEGATE: {ReadNamespaces: []string{"a"}, Namespaces: []string{"a"}},
		eventpb.Role_ROLE_READER:   {},
	} {
		_, err := k.Certificates.Create(t.Context(), connect.NewRequest(&varvev1.CreateCertificateRequest{Name: "x", Role: role, Scope: scope}))
		if err == nil || !strings.Contains(err.Error(), "scope:") {
			t.Errorf("%v with %v: %v", role, scope, err)
		}
	}
}

// A team sees the level of the API, and passes the probe by which clients know an agent of cbdaf750.
func TestATeamPassesTheCheckOfTheRelease(t *testing.T) {
	t.Parallel()
	h := openKit(t).server.HandlerFor(func() (Actor, error) { return access.Reader("reader", new(tenant.Limit)), nil })
	w := httptest.NewRecorder()
	h.ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), http.MethodOptions, varvev1connect.OutageServiceListProcedure, nil))
	if w.Code != http.StatusMethodNotAllowed || w.Header().Get(apilevel.Header) == "" {
		t.Errorf("status %d, header %v", w.Code, w.Header())
	}
}
