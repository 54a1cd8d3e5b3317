package kubernetes

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"path"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/serializer"
	"k8s.io/client-go/rest"
	"sigs.k8s.io/yaml"

	"github.com/varve-net/varve/internal/x/input"
	"github.com/varve-net/varve/policy"
)

// surveyed is a station with a survey, and a mock of the API server that records what is written.
type surveyed struct {
	*station
	survey survey
	url    string
	now    time.Time

	mu         sync.Mutex
	lists      map[string]string // JSON by path
	events     []string
	conditions map[string]string // by the name of the policy
	data       map[string]string // of the ConfigMap
	patches    int               // of the ConfigMap
}

func newSurveyed(t *testing.T) *surveyed {
	t.Helper()
	s := &surveyed{
		station: newStation(t), lists: map[string]string{"/apis": "{}"},
		conditions: map[string]string{}, now: time.Date(2026, 1, 1, 0, 0, 1, 0, time.UTC),
	}
	server := httptest.NewServer(s)
	t.Cleanup(server.Close)
	s.url = server.URL
	s.Client = s.newClient()
	s.survey = survey{Follower: s.Follower, reports: newReporter(s.Client, s.Logger)}
	for _, k := range s.kinds(policyKinds, s.survey.reports) {
		s.sources[k.name] = newSource(t.Context(), k, s.log.View, func() {})
	}
	s.survey.sources = slices.Collect(maps.Values(s.sources))
	if found := s.survey.watched(s.now); len(found) == 0 || found[0].problem != problemUnchecked {
		t.Errorf("before any list the findings are %v", found)
	}
	for name := range s.sources {
		s.list(name)
	}
	return s
}

func (s *surveyed) newClient() *Client {
	c, err := NewClient(&rest.Config{Host: s.url}, "kube-system")
	if err != nil {
		s.Fatal(err)
	}
	return c
}

func (s *surveyed) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	s.mu.Lock()
	defer s.mu.Unlock()
	body, _ := io.ReadAll(r.Body)
	var patch struct {
		Data   map[string]string
		Status struct{ Conditions []map[string]string }
	}
	if r.Method == http.MethodPatch {
		if err := json.Unmarshal(body, &patch); err != nil {
			s.Error(err)
		}
	}
	w.Header().Set("Content-Type", "application/json")
	switch last := path.Base(r.URL.Path); {
	case last == "events":
		var e corev1.Event
		if _, _, err := serializer.NewCodecFactory(scheme).UniversalDeserializer().Decode(body, nil, &e); err != nil {
			s.Error(err)
		}
		s.events = append(s.events, fmt.Sprintf("%s %s %s/%s: %s", e.Type, e.Reason, e.InvolvedObject.Kind, e.InvolvedObject.Name, e.Message))
	case last == "status":
		c := patch.Status.Conditions[0]
		s.conditions[path.Base(path.Dir(r.URL.Path))] = c["status"] + " " + c["reason"] + " " + c["message"]
		fmt.Fprint(w, `{"apiVersion": "v1", "kind": "Any"}`)
	case last == findingsMap:
		if patch.Data != nil {
			s.data, s.patches = patch.Data, s.patches+1
		}
		data, _ := json.Marshal(s.data)
		fmt.Fprintf(w, `{"apiVersion": "v1", "kind": "ConfigMap", "data": %s}`, data)
	case s.lists[r.URL.Path] == "forbidden":
		w.WriteHeader(http.StatusForbidden)
	case s.lists[r.URL.Path] != "":
		fmt.Fprint(w, s.lists[r.URL.Path])
	default:
		w.WriteHeader(http.StatusNotFound)
	}
}

// round runs the survey after some time. The new events must begin with the wanted texts.
func (s *surveyed) round(after time.Duration, want ...string) {
	s.Helper()
	s.now = s.now.Add(after)
	s.survey.round(s.Context(), s.now)
	waiting := s.survey.reports.waiting
	for about, write := range waiting {
		if err := write(s.Context()); err != nil {
			s.Errorf("%s: %v", about, err)
		}
	}
	clear(waiting)
	s.mu.Lock()
	defer s.mu.Unlock()
	slices.Sort(s.events)
	if !slices.EqualFunc(s.events, want, strings.HasPrefix) {
		s.Errorf("events:\n%s\nwant:\n%s", strings.Join(s.events, "\n"), strings.Join(want, "\n"))
	}
	s.events = nil
}

// summary returns the line of `varve status` at another node.
func (s *surveyed) summary() string { return summaryOf(s.Context(), s.newClient()) }

// summaryOf returns the line of CheckObjects, also if the check fails.
func summaryOf(ctx context.Context, c *Client) string {
	summary, _ := c.readSummary(ctx)
	return summary
}

func TestPoliciesThatAreNotInForceSaySo(t *testing.T) {
	t.Parallel()
	s := newSurveyed(t)
	const (
		kind    = "ciliumnetworkpolicies"
		open    = `endpointSelector: {}, ingress: [{fromEntities: [all]}]`
		lacking = `endpointSelector: {}, ingress: [{fromEntities: [all], authentication: {mode: required}}]`
		invalid = `endpointSelector: {}, ingress: [{fromEntities: [moon]}]`
		reduced = "in force only in part; it isolates as it says, and its other rules hold: spec.ingress[0].authentication: " +
			"field authentication is not supported: connections are not authenticated, so this rule allows nothing"
	)
	s.list(kind, ciliumPolicy(t, "changed", open), ciliumPolicy(t, "broken", open))
	s.round(0)
	s.list(kind, ciliumPolicy(t, "changed", lacking), ciliumPolicy(t, "new", lacking),
		ciliumPolicy(t, "broken", invalid), ciliumPolicy(t, "never", invalid))
	s.round(0,
		"Warning Invalid CiliumNetworkPolicy/broken: the previous version stays in force: spec.ingress[0].fromEntities[0]: unknown entity",
		"Warning Invalid CiliumNetworkPolicy/never: it isolates its pods, and allows nothing: spec.ingress[0].fromEntities[0]: unknown entity",
		"Warning PartlyEnforced CiliumNetworkPolicy/changed: "+reduced, "Warning PartlyEnforced CiliumNetworkPolicy/new: "+reduced)
	s.round(time.Hour)
	for name, peers := range map[string]int{"changed": 0, "new": 0, "broken": 1, "never": 0} {
		p, ok := s.log.View().Policy(policy.Ref{Kind: policy.KindCiliumNetworkPolicy, Namespace: "shop", Name: name})
		if !ok || !p.Policy.Specs[0].DefaultDeny[policy.Ingress] || len(p.Policy.Specs[0].Rules[0].Peers) != peers {
			t.Errorf("policy %s is %+v", name, p)
		}
	}
	if got := s.conditions["new"]; !strings.HasPrefix(got, "False PartlyEnforced "+reduced) {
		t.Errorf("the condition is %q", got)
	}
	if counts := s.Client.FindingCounts(); counts["reduced_policy"] != 2 || counts["invalid_policy"] != 2 {
		t.Errorf("the counts are %v", counts)
	}
	got := s.summary()
	want := "policies in force only in part: CiliumNetworkPolicy shop/changed, CiliumNetworkPolicy shop/new; invalid policies: "
	if !strings.HasPrefix(got, want) {
		t.Errorf("the summary is %q", got)
	}

	s.list(kind, ciliumPolicy(t, "changed", open), ciliumPolicy(t, "new", open), ciliumPolicy(t, "broken", open))
	s.round(0)
	if got := s.summary() + ", " + s.conditions["new"]; got != "varve serves all objects as they are written, True  "+messageValid {
		t.Errorf("after the repair: %s", got)
	}
}

func TestObjectsThatAreNotServedGetOneWarning(t *testing.T) {
	t.Parallel()
	s := newSurveyed(t)
	const balancer = `spec: {type: LoadBalancer, clusterIP: 10.96.0.%d, clusterIPs: [10.96.0.%[1]d], ports: [{port: 80}]}, ` +
		`status: {loadBalancer: {ingress: [%s]}}`
	s.list("services", manifestOf(t, "v1", "Service", "waits", fmt.Sprintf(balancer, 1, "")),
		manifestOf(t, "v1", "Service", "served", fmt.Sprintf(balancer, 2, "{hostname: a.example}")))
	s.list(podsName, pod("web", "u1", map[string]string{"kubernetes.io/cluster-service": "true"}))
	selecting := func(name, labels string) any {
		return ciliumPolicy(t, name, `endpointSelector: {}, ingressDeny: [{fromEndpoints: [{matchLabels: {`+labels+`}}]}]`)
	}
	s.list("ciliumnetworkpolicies",
		selecting("fine",
			`app: later, kubernetes.io/cluster-service: "true", io.cilium.k8s.namespace.labels.kubernetes.io/metadata.name: a, `+podName+`: db-0`),
		selecting("host", `"reserved:host": ""`), selecting("moon", `"reserved:moon": ""`), selecting("node", `kubernetes.io/hostname: n1`),
		selecting("own", `io.cilium.k8s.policy.name: x`), selecting("remote",
			podName+`: db-0, io.cilium.k8s.policy.cluster: far`), selecting("source", `"container:app": x`))
	const impossible = "Warning ImpossibleSelector CiliumNetworkPolicy/"
	s.round(0, impossible+"moon: no identity has the label reserved:moon", impossible+"node: no pod has the label kubernetes.io/hostname",
		impossible+"own: no identity has", impossible+"remote: pods of other clusters", impossible+"source: spec.ingressDeny[0]")

	// Definitions appear later. The preferred version of a group may lack a kind.
	const one = `{"items": [{"metadata": {"name": "x", "uid": "u"}}]}`
	s.mu.Lock()
	s.lists = map[string]string{
		"/apis": `{"groups": [{"name": "cilium.io", "versions": [{"groupVersion": "cilium.io/v2"}, {"groupVersion": "cilium.io/v2alpha1"}]},
			{"name": "crd.projectcalico.org", "versions": [{"groupVersion": "crd.projectcalico.org/v1"}]},
			{"name": "projectcalico.org", "versions": [{"groupVersion": "projectcalico.org/v3"}]}]}`,
		"/apis/cilium.io/v2":                                    resourceList("CiliumEnvoyConfig"),
		"/apis/cilium.io/v2alpha1":                              resourceList("CiliumL2AnnouncementPolicy"),
		"/apis/crd.projectcalico.org/v1":                        resourceList("GlobalNetworkPolicy"),
		"/apis/projectcalico.org/v3":                            resourceList("GlobalNetworkPolicy"),
		"/apis/cilium.io/v2alpha1/ciliuml2announcementpolicies": one,
		"/apis/cilium.io/v2/ciliumenvoyconfigs":                 "forbidden",
		"/apis/crd.projectcalico.org/v1/globalnetworkpolicies":  one,
		"/apis/projectcalico.org/v3/globalnetworkpolicies":      one,
	}
	s.mu.Unlock()
	s.round(foreignEvery, "Warning Ignored CiliumL2AnnouncementPolicy/x: varve ignores",
		"Warning Ignored GlobalNetworkPolicy/x: varve ignores")
	s.round(addressWithin, "Warning NoAddress Service/waits: ")
	patches, head := s.patches, s.log.View().Revision()
	s.round(time.Hour)
	if s.patches != patches || s.log.View().Revision() != head {
		t.Error("a round without news has written something")
	}
	const want = "ignored objects: CiliumL2AnnouncementPolicy x, GlobalNetworkPolicy x; " +
		"load balancers without an address: Service shop/waits; " +
		"policies that select by a label that no pod has: CiliumNetworkPolicy shop/moon, " +
		"CiliumNetworkPolicy shop/node, CiliumNetworkPolicy shop/own, 2 more; " +
		"kinds that cannot be listed: CiliumEnvoyConfig.cilium.io; `kubectl -n kube-system describe configmap varve-findings` says what to do"
	if got := s.summary(); got != want {
		t.Errorf("the summary is\n%s\nwant\n%s", got, want)
	}
}

// The rules of the manifest that only list must be those for input.Ignored.
func TestTheManifestLetsVarveListForeignKinds(t *testing.T) {
	t.Parallel()
	text, err := os.ReadFile("../../deploy/kubernetes/varve.yaml")
	if err != nil {
		t.Fatal(err)
	}
	got, want := map[string]bool{}, map[string]bool{}
	for document := range strings.SplitSeq(string(text), "\n---\n") {
		var role struct {
			Rules []struct{ APIGroups, Resources, Verbs []string }
		}
		if err := yaml.Unmarshal([]byte(document), &role); err != nil {
			t.Fatal(err)
		}
		for _, rule := range role.Rules {
			for _, resource := range rule.Resources {
				if slices.Equal(rule.Verbs, []string{"list"}) && rule.APIGroups[0] != "" {
					got[resource+"."+rule.APIGroups[0]] = true
				}
			}
		}
	}
	for _, row := range input.Ignored() {
		for _, kind := range row.Kinds {
			want[resourceOf(kind)+"."+row.Group] = true
		}
	}
	for _, r := range controllerResources {
		want[r.GroupResource().String()] = true
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("(-input.Ignored +manifest):\n%s", diff)
	}
}

// resourceOf returns the plural that the definition of a kind has.
func resourceOf(kind string) string {
	name := strings.ToLower(kind)
	switch stem, ok := strings.CutSuffix(name, "y"); {
	case kind == "SecurityGroup":
		return "security-groups"
	case ok:
		return stem + "ies"
	case strings.HasSuffix(name, "s"):
		return name + "es"
	}
	return name + "s"
}

// resourceList returns the answer of discovery for a version with one kind.
func resourceList(kind string) string {
	return fmt.Sprintf(`{"resources": [{"name": "%s/status", "kind": %q}, {"name": %[1]q, "kind": %q}]}`, resourceOf(kind), kind)
}

func TestPluralsComeFromDiscovery(t *testing.T) {
	t.Parallel()
	s := newSurveyed(t)
	s.lists = map[string]string{
		"/apis":                               `{"groups": [{"name": "kubeovn.io", "versions": [{"groupVersion": "kubeovn.io/v1"}]}]}`,
		"/apis/kubeovn.io/v1":                 resourceList("SecurityGroup"),
		"/apis/kubeovn.io/v1/security-groups": `{"items": [{"metadata": {"name": "x", "uid": "u"}}]}`,
	}
	s.round(0, "Warning Ignored SecurityGroup/x: varve ignores")
}

func TestABlockOfNodesGetsAWarning(t *testing.T) {
	t.Parallel()
	s := newSurveyed(t)
	s.list("ciliumnetworkpolicies",
		ciliumPolicy(t, "api", `endpointSelector: {}, egress: [{toCIDR: [192.0.2.0/24]}]`),
		ciliumPolicy(t, "world", `endpointSelector: {}, egress: [{toCIDR: [0.0.0.0/0]}]`))
	s.round(0, "Warning CIDROfNodes CiliumNetworkPolicy/api: spec.egress[0]: 192.0.2.0/24 has the address of node")
}

func TestToServicesGetsAWarningWhenAnExternalNameComes(t *testing.T) {
	t.Parallel()
	s := newSurveyed(t)
	s.list("ciliumnetworkpolicies",
		ciliumPolicy(t, "db", `endpointSelector: {}, egress: [{toServices: [{k8sService: {serviceName: db, namespace: shop}}]}]`))
	s.round(0)
	s.list("services", &unstructured.Unstructured{Object: map[string]any{
		"apiVersion": "v1", "kind": "Service", "metadata": map[string]any{"namespace": "shop", "name": "db"},
		"spec": map[string]any{"type": "ExternalName", "externalName": "db.example.com"},
	}})
	s.round(0, "Warning ExternalName CiliumNetworkPolicy/db: spec.egress[0]: toServices does not cover db.example.com")
}
