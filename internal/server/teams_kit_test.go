package server

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/kit/api/access"
	"github.com/varve-net/varve/internal/kit/tenant"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// marker is in all that team A must not learn: the labels, rules, paths and authors of team B and of the cluster, the
// names of their pods, and the names of what does not deny A.
const marker = "zzmark"

const (
	webPod    = "a/web-0"
	apiPod    = "a/api-0"
	dbPod     = "b/db-7d4b9c6f5d-zzmrk" // generated names have no vowel
	clientPod = "b/client-0"
	hiddenPod = "b/hidden-" + marker
	dnsPod    = "kube-system/coredns-0"
)

func hasMarker(text string) bool {
	return strings.Contains(strings.ToLower(text), marker) || strings.Contains(text, "zzmrk")
}

// teams is a cluster with the namespaces a and b, and a history of outages between them.
type teams struct {
	*remoteKit
	t *testing.T
	// moments are the revisions after each step of the history.
	moments []string
}

func (k *teams) change(author string, events ...*eventpb.Event) {
	k.t.Helper()
	for _, e := range events {
		e.Actor = &eventpb.Actor{Role: eventpb.Role_ROLE_ADMIN, Name: author}
		e.Origin = &eventpb.Origin{Cluster: testCluster, Node: testNode}
		e.Stream, _ = log.StreamOf(e)
		if r, err := k.log.Append(k.t.Context(), e); err != nil || r[0].Outcome != log.OutcomeApplied {
			k.t.Fatalf("%s: %+v, %v", e.Stream, r, err)
		}
	}
}

func (k *teams) setPolicy(author, manifest string) {
	k.t.Helper()
	k.change(author, rulesOf(k.t, manifest, func(set *eventpb.PolicySet) {
		parsed, _, _ := policy.Parse("test", []byte(manifest), policy.Options{Cluster: testCluster})
		set.Manifest = parsed[0].Set.Manifest
	}))
}

func cnp(namespace, name, spec string) string {
	return fmt.Sprintf("{apiVersion: cilium.io/v2, kind: CiliumNetworkPolicy, metadata: {name: %s, namespace: %s}, spec: %s}",
		name, namespace, spec)
}

func teamNamespace(name, team string) *eventpb.Event {
	return &eventpb.Event{
		Payload: &eventpb.Event_NamespaceSet{NamespaceSet: &eventpb.NamespaceSet{Name: name, Labels: map[string]string{"team": team}}},
	}
}

func (k *teams) pod(name string, last byte, app string) {
	ref := fsm.ParseEndpointRef(name)
	k.kit.node(k.t, testevent.Endpoint(testNode, ref.Name, last, func(e *eventpb.EndpointCreated) {
		e.Ref.Namespace = ref.Namespace
		e.Labels = map[string]string{"app": app}
		e.Addresses = [][]byte{{10, 1, 0, last}}
		e.HostPorts = []*eventpb.HostPort{{Protocol: 6, Port: 8000 + uint32(last), ContainerPort: 80}}
	}))
}

func (k *teams) service(namespace, name, ip, port, backend string) {
	k.t.Helper()
	manifest := fmt.Sprintf(
		"{apiVersion: v1, kind: Service, metadata: {name: %s, namespace: %s}, spec: {clusterIP: %s, ports: [%s], selector: {app: %s}}}",
		name, namespace, ip, port, backend)
	if strings.HasPrefix(backend, "10.") {
		manifest = fmt.Sprintf(`{apiVersion: v1, kind: Service, metadata: {name: %s, namespace: %s}, spec: {clusterIP: %s, ports: [%s]}}
---
{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice,
 metadata: {name: %[1]s, namespace: %[2]s, labels: {kubernetes.io/service-name: %[1]s}},
 addressType: IPv4, ports: [%[4]s], endpoints: [{addresses: [%[5]s]}]}`, name, namespace, ip, port, backend)
	}
	if _, err := k.Services.Apply(k.t.Context(), connect.NewRequest(&varvev1.ApplyServicesRequest{Manifest: manifest})); err != nil {
		k.t.Fatal(err)
	}
}

// dial records a connection to port 80 with the verdict, the direction and the rules that the log gives it now.
func (k *teams) dial(from, to string, request flows.Request) {
	k.t.Helper()
	view := k.log.View()
	client, _ := view.Endpoint(fsm.ParseEndpointRef(from))
	server, _ := view.Endpoint(fsm.ParseEndpointRef(to))
	q := &varvev1.WhyRequest{From: from, To: to, Port: "80"}
	if request.Protocol != "" {
		q.Request = &varvev1.RequestQuestion{Method: request.Method, Path: request.Path}
	}
	why, err := k.Audit.Why(k.t.Context(), connect.NewRequest(q))
	if err != nil {
		k.t.Fatal(err)
	}
	for i, side := range why.Msg.Sides {
		key := flows.Key{
			Src: client.IPv4, Dst: server.IPv4, SrcName: from, DstName: to, SrcIdentity: client.Identity, DstIdentity: server.Identity,
			Protocol: policy.ProtoTCP, Port: 80, Verdict: flows.Forwarded, Direction: [...]abi.Direction{abi.Egress, abi.Ingress}[i],
		}
		if side.Requests != "" {
			key.Request = request
			key.Request.Rule = side.Requests
		}
		if !side.Allowed {
			key.Verdict, key.Reason = flows.Dropped, abi.PolicyDefaultDeny
		}
		now, revision := k.flows.Now().UnixNano(), view.Revision()
		k.flows.Observe(flows.Flow{
			Key: key, FirstNS: now, LastNS: now, Count: 1, FirstRevision: revision, LastRevision: revision, Rules: side.Rules,
		}, 0)
		if !side.Allowed {
			return
		}
	}
}

// drop records that B's client has sent something to A that was dropped, but not by a policy.
func (k *teams) drop(port uint16, reason abi.Reason, request flows.Request) {
	key := flows.Key{
		SrcName: clientPod, DstName: apiPod, Protocol: policy.ProtoTCP, Port: port, Verdict: flows.Dropped, Reason: reason, Request: request,
	}
	key.Direction = abi.Egress
	now, revision := k.flows.Now().UnixNano(), k.log.View().Revision()
	k.flows.Observe(flows.Flow{Key: key, FirstNS: now, LastNS: now, Count: 1, FirstRevision: revision, LastRevision: revision}, 0)
}

// step records the traffic of the present state.
func (k *teams) step() {
	k.t.Helper()
	get := func(path string) flows.Request {
		return flows.Request{Protocol: "http/1.1", Method: "GET", Path: path, Host: "host"}
	}
	for _, request := range []flows.Request{{}, get("/orders")} {
		k.dial(webPod, dbPod, request)
		k.dial(webPod, apiPod, request)
		k.dial(clientPod, apiPod, request)
		k.dial(webPod, clientPod, request)
	}
	k.dial(clientPod, apiPod, get("/"+marker+"/refused-at-home"))
	k.dial(clientPod, dbPod, get("/"+marker))
	k.dial(hiddenPod, dbPod, flows.Request{})
	if err := k.flows.PrepareStop(k.t.Context()); err != nil {
		k.t.Fatal(err)
	}
	k.moments = append(k.moments, fmt.Sprint(k.log.View().Revision()))
}

const (
	authorB = "bob-" + marker
	// ofA selects team A, and a label that nobody has.
	ofA = "[{matchLabels: {io.kubernetes.pod.namespace: a}}, {matchLabels: {secret: " + marker + "}}]"
)

// ownPolicy is team A's. It admits B's client by its namespace.
var ownPolicy = cnp("a", "api", `{endpointSelector: {matchLabels: {app: api}},
 ingress: [{fromEndpoints: [{matchLabels: {app: web}}, {matchLabels: {io.kubernetes.pod.namespace: b}}]}]}`)

// strictPolicy is ownPolicy without B.
var strictPolicy = cnp("a", "api", `{endpointSelector: {matchLabels: {app: api}},
 ingress: [{fromEndpoints: [{matchLabels: {app: other}}, {matchLabels: {io.kubernetes.pod.namespace: b, app: friend}}]}]}`)

// onlyWeb returns an assertion that team B's pods violate.
func onlyWeb(namespace, name string) *eventpb.Event {
	return &eventpb.Event{Payload: &eventpb.Event_AssertionSet{AssertionSet: &eventpb.AssertionSet{
		Ref: &eventpb.AssertionRef{Namespace: namespace, Name: name}, Expect: eventpb.AssertionSet_ONLY, From: []string{"a/web"}, To: "a/api",
	}}}
}

func newTeams(t *testing.T) *teams {
	t.Helper()
	k := &teams{remoteKit: newRemoteKit(t, newAuthority(t), func(c *Config) {
		c.Page = func(http.Handler, bool) string { return "http://127.0.0.1/login" }
	}), t: t}
	var recording sync.WaitGroup
	recording.Go(func() { k.flows.Run(t.Context()) })
	t.Cleanup(recording.Wait)
	k.change("anna", teamNamespace("a", "a"))
	k.change(authorB, teamNamespace("b", marker))
	k.pod(webPod, 11, "web")
	k.pod(apiPod, 12, "api")
	k.pod(dbPod, 21, "db-"+marker)
	k.pod(clientPod, 22, "client-"+marker)
	k.pod(hiddenPod, 23, marker)
	k.pod(dnsPod, 31, "dns-"+marker)
	k.pod("b/gone-0", 24, marker)
	k.service("a", "api", "10.96.0.12", "{port: 80}", "api")
	k.service("a", "bait", "10.96.0.13", "{port: 80}", "10.1.0.21")
	k.service("b", "db", "10.96.0.21", "{port: 80}", "db-"+marker)
	k.service("b", "empty-"+marker, "10.96.0.22", "{port: 80}", "nobody")
	k.service("kube-system", "kube-dns", "10.96.0.10", "{port: 53, protocol: UDP}", "dns-"+marker)
	db := "endpointSelector: {matchLabels: {app: db-" + marker + "}}"
	secretPaths := `toPorts: [{ports: [{port: "80", protocol: TCP}], rules: {http: [{path: "/` +
		marker + `", headers: ["X-` + marker + `: 1"]}, {path: /public}%s]}}]`
	k.setPolicy(authorB, cnp("b", "open", "{"+db+", enableDefaultDeny: {ingress: false}, ingress: [{fromEndpoints: "+ofA+"}]}"))
	k.setPolicy(authorB,
		cnp("b", "allow-"+marker, "{endpointSelector: {matchLabels: {app: client-"+marker+"}}, ingress: [{fromEntities: [all]}]}"))
	k.setPolicy(authorB, cnp("b", "isolate", "{"+db+", ingress: [{fromEndpoints: [{matchLabels: {app: client-"+marker+"}}]}]}"))
	k.setPolicy(authorB, cnp("b", "outgoing", "{endpointSelector: {matchLabels: {app: client-"+marker+"}}, egress: [{toEndpoints: [{}]}, "+
		"{toEndpoints: "+ofA+", "+fmt.Sprintf(secretPaths, ", {path: /orders}")+"}]}"))
	k.setPolicy("anna", ownPolicy)
	k.change("anna", onlyWeb("a", "api"))
	k.change(authorB, onlyWeb("b", marker))
	k.step()

	k.change(authorB, noteTo("deploy/"+marker, `{"why": "`+marker+`"}`))
	k.setPolicy(authorB, cnp("b", "guard", "{"+db+", description: "+marker+", ingressDeny: [{fromEndpoints: "+ofA+"}]}"))
	k.step()

	k.setPolicy(authorB, cnp("b", "open", "{endpointSelector: {matchLabels: {nobody: "+marker+"}}, ingress: [{}]}"))
	k.setPolicy(authorB, cnp("b", "guard", "{"+db+", ingress: [{fromEndpoints: "+ofA+", "+fmt.Sprintf(secretPaths, ", {path: /more}")+"}]}"))
	k.setPolicy("anna", strictPolicy)
	k.step()

	k.setPolicy(authorB, `{apiVersion: cilium.io/v2, kind: CiliumClusterwideNetworkPolicy, metadata: {name: dns}, spec: {
 endpointSelector: {matchLabels: {app: web}}, egress: [{toEntities: [cluster], toPorts: [{ports: [{port: "80"}]}]},
 {toEndpoints: [{matchLabels: {app: dns-`+marker+
		`}}], toPorts: [{ports: [{port: "53", protocol: UDP}], rules: {dns: [{matchName: `+marker+`.example}]}}]},
 {toFQDNs: [{matchName: `+marker+`.example}]}]}}`)
	k.setPolicy(authorB, `{apiVersion: policy.networking.k8s.io/v1alpha2, kind: ClusterNetworkPolicy, metadata: {name: fence}, spec: {
 tier: Admin, priority: 1, subject: {namespaces: {matchLabels: {team: `+marker+`}}},
 ingress: [{name: "rule) `+marker+`", action: Deny, from: [{namespaces: {matchLabels: {team: a}}}]}]}}`)
	k.setPolicy("anna", ownPolicy)
	k.change(authorB, &eventpb.Event{Payload: &eventpb.Event_WorkloadSet{WorkloadSet: &eventpb.WorkloadSet{
		Ref: &eventpb.EndpointRef{Namespace: "b", Name: "next"}, Uid: marker, Labels: map[string]string{"app": marker},
	}}})
	gone := &eventpb.Event{Payload: &eventpb.Event_EndpointDeleted{EndpointDeleted: &eventpb.EndpointDeleted{
		Ref: &eventpb.EndpointRef{Namespace: "b", Name: "gone-0"}, Incarnation: 1,
	}}}
	k.kit.node(t, gone)
	k.step()

	k.change(authorB, teamNamespace("b", "other-"+marker))
	k.drop(81, abi.Malformed, flows.Request{})
	k.drop(82, abi.Malformed, flows.Request{Protocol: "http/1.1", Problem: marker})
	k.step()
	return k
}

// reader returns the API for a reader with a limit.
func (k *teams) reader(limit *tenant.Limit) http.Handler {
	return k.server.HandlerFor(func() (Actor, error) { return access.Reader("reader", limit), nil })
}

// post makes a call in plain JSON, and returns the whole response as text.
func post(t *testing.T, h http.Handler, procedure string, request any) (status int, text string) {
	t.Helper()
	body, err := json.Marshal(request)
	if err != nil {
		t.Fatal(err)
	}
	r := httptest.NewRequestWithContext(t.Context(), http.MethodPost, procedure, strings.NewReader(string(body)))
	r.Header.Set("Content-Type", "application/json")
	w := httptest.NewRecorder()
	h.ServeHTTP(w, r)
	return w.Code, fmt.Sprint(w.Header(), w.Body)
}
