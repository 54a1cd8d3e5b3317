//go:build apiserver

package kubernetes

import (
	"encoding/json"
	"fmt"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/yaml"

	"github.com/varve-net/varve/internal/testkit/testlog"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/author"
)

// The two tests share an API server, since it takes seconds to start.
func TestAuthors(t *testing.T) {
	t.Parallel()
	s := newAPIServer(t, "--feature-gates=MutatingAdmissionPolicy=true", "--runtime-config=admissionregistration.k8s.io/v1beta1=true")
	t.Run("field managers", func(t *testing.T) { testFieldManagers(t, s.client()) })
	testUsers(t, &edgeCluster{apiServer: s, admin: s.client()})
}

// subject is an object at the API server.
type subject struct {
	resource        schema.GroupVersionResource
	kind            string
	namespace, name string
}

// write sends a patch in YAML, and returns the new object. A server-side apply gets the object's name.
func (x subject) write(
	t *testing.T, c *Client, manager string, how types.PatchType, text string, subresource ...string,
) *unstructured.Unstructured {
	t.Helper()
	o := &unstructured.Unstructured{}
	if err := yaml.Unmarshal([]byte(text), &o.Object); err != nil {
		t.Fatal(err)
	}
	options := metav1.PatchOptions{FieldManager: manager}
	if how == types.ApplyPatchType {
		o.SetGroupVersionKind(x.resource.GroupVersion().WithKind(x.kind))
		o.SetName(x.name)
		options.Force = new(true)
	}
	body, err := json.Marshal(o.Object)
	if err == nil {
		o, err = c.objects.Resource(x.resource).Namespace(x.namespace).Patch(t.Context(), x.name, how, body, options, subresource...)
	}
	if err != nil {
		t.Fatalf("%s %s: %v", x.kind, text, err)
	}
	return o
}

// actorsAfter returns the actors of the events after a revision.
func actorsAfter(t *testing.T, l log.Reader, after log.Revision) (actors []string) {
	t.Helper()
	head, _ := l.Head()
	if err := l.Read(t.Context(), after+1, head, func(r log.Record) error {
		e, err := log.Unmarshal(r.Event)
		actors = append(actors, e.GetActor().GetName())
		return err
	}); err != nil {
		t.Fatal(err)
	}
	return actors
}

// edited passes the versions of one object to a follower's source, in place of a watch.
type edited struct {
	*station
	subject
	api  *Client
	last *unstructured.Unstructured
	// seconds is the time of the last write. The test gives it to the entries of managedFields that the API server has
	// written, so that it need not wait for the next second.
	seconds int64
	times   map[string]int64 // by manager and operation
	unseen  bool             // the watch has a gap
}

func (e *edited) later() *edited { e.seconds++; return e }

func (e *edited) apply(manager, text string) *edited {
	e.Helper()
	return e.deliver(manager+"Apply", e.write(e.T, e.api, manager, types.ApplyPatchType, text))
}

// patch must add or change a field.
func (e *edited) patch(manager, text string, subresource ...string) *edited {
	e.Helper()
	return e.deliver(manager+"Update", e.write(e.T, e.api, manager, types.MergePatchType, text, subresource...))
}

// remove is a patch that only removes. The API server then changes no time.
func (e *edited) remove(manager, text string) *edited {
	e.Helper()
	return e.deliver("", e.write(e.T, e.api, manager, types.MergePatchType, text))
}

func (e *edited) deliver(writer string, o *unstructured.Unstructured) *edited {
	e.Helper()
	e.times[writer] = e.seconds
	entries := o.GetManagedFields()
	for i, m := range entries {
		entries[i].Time = &metav1.Time{Time: time.Unix(1+e.times[m.Manager+string(m.Operation)], 0)}
	}
	o.SetManagedFields(entries)
	o.SetCreationTimestamp(metav1.Unix(1, 0))
	pass := e.source().Update
	if e.last == nil {
		pass = e.source().Add
	}
	e.last = o
	if !e.unseen {
		e.must(pass(e.object()))
	}
	return e
}

func (e *edited) source() *source { return e.sources[e.resource.Resource] }

func (e *edited) must(err error) {
	e.Helper()
	if err != nil {
		e.Fatal(err)
	}
}

// object returns the last version in the source's type.
func (e *edited) object() any {
	if e.source().objectType == nil {
		return e.last
	}
	typed := e.source().objectType.DeepCopyObject()
	e.must(runtime.DefaultUnstructuredConverter.FromUnstructured(e.last.Object, typed))
	return typed
}

func (e *edited) gap() *edited { e.unseen = true; return e }

func (e *edited) relist() *edited {
	e.unseen = false
	e.must(e.source().Replace([]any{e.object()}, ""))
	return e
}

// blames appends what has changed, and checks the actors.
func (e *edited) blames(what string, want ...string) {
	e.Helper()
	before := e.log.View().Revision()
	e.append(1)
	if got := actorsAfter(e.T, e.log, before); fmt.Sprint(got) != fmt.Sprint(want) {
		e.Errorf("%s, %s: by %v, want %v", e.kind, what, got, want)
	}
}

func testFieldManagers(t *testing.T, c *Client) {
	s := newStation(t)
	s.awaitJoin(testlog.Node) // its agent is starting, so it needs no note
	for name := range s.sources {
		s.list(name)
	}
	edit := func(resource schema.GroupVersionResource, kind, namespace, name string) *edited {
		return &edited{station: s, subject: subject{resource, kind, namespace, name}, api: c, times: map[string]int64{}}
	}
	anna, bob, carl := "kubernetes:anna", "kubernetes:bob", "kubernetes:carl"

	ns := edit(namespacesResource, "Namespace", "", "managed")
	for _, x := range []struct {
		*edited
		rest, creator string
	}{
		{ns, "", anna},
		{edit(policyKinds[1].resource, "NetworkPolicy", "managed", "labelled"), "spec: {podSelector: {}}", anna},
		{edit(servicesResource, "Service", "managed", "labelled"), "spec: {ports: [{port: 80}]}", anna},
		{edit(corev1.SchemeGroupVersion.WithResource(nodesName), "Node", "", testlog.Node), "", anna},
		{edit(pods, "Pod", "managed", "web"), "spec: {nodeName: n1, containers: [{name: web, image: web}]}", author.Nobody},
	} {
		labels := func(text string) string { return "metadata: {labels: {" + text + "}}\n" }
		x.apply("anna", labels("a: x, b: x, c: x, d: x, e: x")+x.rest).blames("created", x.creator)
		x.patch("bob", labels("a: z")).blames("changed in the same second", bob)
		x.patch("bob", labels("a: w")).blames("changed again in that second", bob)
		x.patch("bob", labels("f: x")).blames("added in that second", bob)
		x.later().patch("carl", labels("g: x")).blames("added", carl)
		x.remove("bob", labels("b: null")).blames("label of another removed", author.Unknown)
		x.later().apply("anna", labels("c: x, d: x")+x.rest).blames("own label removed by apply", anna)
		x.remove("bob", labels("c: null")).blames("label of the last writer removed", author.Unknown)
		x.later().patch("carl", "metadata: {labels: {d: null}, annotations: {why: tidy}}").blames("removed with a note", carl)
		x.later().patch("bob", labels("a: v")).patch("carl", "metadata: {finalizers: [example.com/x]}").
			blames("then an edit that the log lacks", bob)
		x.later().patch("bob", labels("a: u")).patch("carl", labels("g: u")).blames("two authors of one event", author.Unknown)
		x.later().patch("bob", labels("a: t")).relist().blames("listed again", bob)
		x.gap().remove("bob", labels("a: null")).later().patch("carl", labels("g: t")).relist().blames("in a gap", author.Unknown)
		x.later().patch("carl", labels("g: s")).blames("after a gap", carl)
	}
	ns.later().patch("bob", "metadata: {labels: {g: r}}")
	taken := ns.source().take(1)
	ns.later().patch("carl", "metadata: {labels: {g: q}}")
	ns.must(s.Follower.append(t.Context(), taken, 1))
	ns.blames("changed during an append", carl)

	p := edit(policyKinds[1].resource, "NetworkPolicy", "managed", "rules")
	p.gap().apply("anna", "spec: {podSelector: {}, ingress: [{ports: [{port: 1}]}, {ports: [{port: 2}]}, {ports: [{port: 3}]}]}")
	p.must(p.source().Replace(nil, ""))
	p.source().markDirty([]string{"managed/labelled"})
	p.blames("missing in a list", author.Unknown)
	p.relist().blames("created in a gap", anna)
	p.later().patch("bob", "spec: {ingress: [{ports: [{port: 1}]}, {ports: [{port: 2}]}]}").blames("rule removed", bob)
	p.patch("bob", "spec: {ingress: [{ports: [{port: 1}]}]}").blames("rule removed in the same second", bob)
	p.remove("carl", "spec: {ingress: null}").blames("all rules removed", author.Unknown)
	p.later().patch("bob",
		"{metadata: {annotations: {policy.varve.net/audit-mode: wrong}}, spec: {podSelector: {matchLabels: {a: b}}}}").blames("invalid")
	p.later().patch("carl", "metadata: {annotations: {policy.varve.net/audit-mode: Disabled}}").
		blames("the change of another made valid", author.Unknown)
	p.must(p.source().Delete(p.object()))
	p.blames("deleted", author.Unknown)

	x := edit(servicesResource, "Service", "managed", "web")
	x.apply("anna", "spec: {type: LoadBalancer, ports: [{name: a, port: 1}, {name: b, port: 2}]}").blames("created", anna)
	x.apply("anna", "spec: {type: LoadBalancer, ports: [{name: a, port: 1, targetPort: 5}, {name: b, port: 2}]}").
		blames("port changed in the same second", anna)
	x.deliver("", x.write(t, c, "bob", types.StrategicMergePatchType, "spec: {ports: [{port: 2, $patch: delete}]}")).
		blames("port removed", author.Unknown)
	x.later().patch("balancer", "status: {loadBalancer: {ingress: [{ip: 192.0.2.7}]}}", "status").
		blames("address given", "kubernetes:balancer")
	x.later().patch("bob", "spec: {externalIPs: [192.0.2.8]}").later()
	x.patch("balancer", "status: {loadBalancer: {ingress: [{ip: 192.0.2.7, hostname: a.example}]}}", "status").blames("then its status", bob)

	slice := edit(slicesResource, "EndpointSlice", "managed", "web-1")
	slice.apply("anna", `{metadata: {labels: {kubernetes.io/service-name: web}}, addressType: IPv4, ports: [{name: a, port: 5}],
		endpoints: [{addresses: [10.9.0.7]}, {addresses: [10.9.0.8]}]}`).blames("created", anna)
	slice.patch("bob", "endpoints: [{addresses: [10.9.0.7]}]").blames("backend removed", bob)
	slice.remove("carl", "metadata: {labels: null}").blames("taken from its service", author.Unknown)
}
