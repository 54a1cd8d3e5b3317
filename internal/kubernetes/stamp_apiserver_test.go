//go:build apiserver

package kubernetes

import (
	"context"
	"fmt"
	"log/slog"
	"os/exec"
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/testkit/testlog"
	"github.com/varve-net/varve/internal/testkit/testwait"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/author"
	"github.com/varve-net/varve/log/raftlog"
)

// renderWithUsers returns templates of the chart with history.recordUsers.
func renderWithUsers(t *testing.T, args ...string) (string, error) {
	t.Helper()
	args = append([]string{
		"template", "varve", "../../deploy/helm/varve", "--namespace=kube-system", "--set=history.recordUsers=true",
	}, args...)
	text, err := exec.CommandContext(t.Context(), "helm", args...).CombinedOutput()
	return string(text), err
}

func TestTheChartNeedsMutatingAdmissionPolicies(t *testing.T) {
	t.Parallel()
	const served, refused = " --api-versions=" + admissionGroup, "history.recordUsers needs MutatingAdmissionPolicy"
	for args, want := range map[string]string{
		"1.33.0": refused,
		"1.34.0" + served + "/v1/ValidatingAdmissionPolicy":    refused,
		"1.36.0" + served + "/v1beta1/MutatingAdmissionPolicy": "/v1beta1\nkind: MutatingAdmissionPolicy\n",
		"1.36.0": "/v1\nkind: MutatingAdmissionPolicy\n",
	} {
		if text, err := renderWithUsers(t, strings.Fields("--kube-version="+args)...); !strings.Contains(text, want) {
			t.Errorf("%s: %v, and no %q in %.300s", args, err, want, text)
		}
	}
}

// stamped is an API server with a follower that records users, and has only the chart's rights.
type stamped struct {
	*edgeCluster
	log      *raftlog.Log
	follower *Follower
	stop     func()
}

func (s *stamped) install(template string) {
	s.Helper()
	text, err := renderWithUsers(s.T, "--kube-version=1.34.0", "--show-only=templates/"+template)
	if err != nil {
		s.Fatal(err, text)
	}
	for document := range strings.SplitSeq(text, "\n---\n") {
		s.put("%s", document)
	}
}

func (s *stamped) follow() {
	ctx, cancel := context.WithCancel(s.Context())
	done := make(chan struct{})
	f := &Follower{
		Client: s.accountClient(), Log: s.log, Cluster: testlog.Cluster,
		Node: testlog.Node, Logger: slog.New(slog.DiscardHandler), RecordUsers: true,
	}
	go func() { defer close(done); f.follow(ctx) }()
	s.follower, s.stop = f, func() { cancel(); <-done }
	s.Cleanup(s.stop)
}

// as writes as a user, with the field manager "tool".
func (s *stamped) as(user string, x subject, how types.PatchType, text string, subresource ...string) *unstructured.Unstructured {
	s.Helper()
	config := s.config()
	config.Impersonate.UserName, config.Impersonate.Groups = user, []string{"system:masters"}
	c, err := NewClient(config, "")
	if err != nil {
		s.Fatal(err)
	}
	return x.write(s.T, c, "tool", how, text, subresource...)
}

// blames checks the actor of the one event that follows for an object.
func (s *stamped) blames(x subject, what, want string, write func()) {
	s.Helper()
	before := s.log.View().Revision()
	write()
	var actors []string
	testwait.True(s.T, x.kind+" "+what, func() bool {
		head, _ := s.log.Head()
		return s.log.Read(s.Context(), before+1, head, func(r log.Record) error {
			e, err := log.Unmarshal(r.Event)
			if strings.HasSuffix(e.GetStream(), "/"+x.name) {
				actors = append(actors, e.GetActor().GetName())
			}
			if strings.Contains(e.String(), stampAnnotation) {
				s.Errorf("the log has the stamp: %v", e)
			}
			return err
		}) == nil && len(actors) > 0
	})
	if len(actors) != 1 || actors[0] != want {
		s.Errorf("%s, %s: by %v, want %s", x.kind, what, actors, want)
	}
}

func (s *stamped) edit(
	x subject, what, want, user string, how types.PatchType, text string, subresource ...string,
) (o *unstructured.Unstructured) {
	s.Helper()
	s.blames(x, what, want, func() { o = s.as(user, x, how, text, subresource...) })
	return o
}

// awaitStamps waits until the API server stamps a kind, or no longer does.
func (s *stamped) awaitStamps(x subject, on bool) {
	s.Helper()
	o := &unstructured.Unstructured{}
	o.SetGroupVersionKind(x.resource.GroupVersion().WithKind(x.kind))
	o.SetName("probe")
	testwait.Until(s.T, "admission of "+x.kind, func(ctx context.Context) error {
		got, err := s.admin.objects.Resource(x.resource).Namespace(x.namespace).
			Create(ctx, o, metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}})
		if err == nil && (got.GetAnnotations()[stampAnnotation] != "") != on {
			err = fmt.Errorf("annotations %v", got.GetAnnotations())
		}
		return err
	})
}

func testUsers(t *testing.T, cluster *edgeCluster) {
	const apply, merge, tool = types.ApplyPatchType, types.MergePatchType, "kubernetes:tool"
	s := &stamped{edgeCluster: cluster}
	s.log, _ = testlog.Open(t)
	anna, bob := author.User("anna"), author.User("bob")
	forged := func(label string, o *unstructured.Unstructured) string {
		return fmt.Sprintf("metadata: {labels: {%s: x}, annotations: {%s: carl after %s}}", label, stampAnnotation, o.GetResourceVersion())
	}
	s.install("rights.yaml")
	s.install("admission.yaml")
	s.follow()
	testwait.True(t, "the first lists", func() bool {
		_, ok := s.log.View().Service(fsm.ServiceRef{Namespace: defaultNS, Name: "kubernetes"})
		return ok
	})
	early := subject{namespacesResource, "Namespace", "", "early"}
	o := s.edit(early, "stamped by a client", tool, "bob", apply, "metadata: {annotations: {"+stampAnnotation+": carl after 0}}")
	s.edit(early, "stamped again", tool, "bob", merge, forged("a", o))
	if found := s.follower.stamps.findings(); len(found) != 1 {
		t.Errorf("without the policy: %v", found)
	}

	s.install("authors.yaml")
	s.awaitStamps(early, true)
	testwait.True(t, "the policy at the follower", func() bool { return s.follower.stamps.findings() == nil })
	cnp := subject{cilium, "CiliumNetworkPolicy", defaultNS, "stamped-cnp"}
	s.awaitStamps(cnp, true)
	for x, spec := range map[subject]string{
		{namespacesResource, "Namespace", "", "stamped-ns"}:                 "",
		{servicesResource, "Service", defaultNS, "stamped-service"}:         "spec: {ports: [{port: 80}]}",
		{policyKinds[1].resource, "NetworkPolicy", defaultNS, "stamped-np"}: "spec: {podSelector: {}}",
		cnp: "spec: {endpointSelector: {}, ingress: [{}]}",
	} {
		manifest := "metadata: {labels: {a: x, b: x}}\n" + spec
		o := s.edit(x, "created", anna, "anna", apply, manifest)
		again := s.as("bob", x, apply, manifest)
		if again.GetAnnotations()[stampAnnotation] != "anna after 0" || (x != cnp && again.GetResourceVersion() != o.GetResourceVersion()) {
			t.Errorf("%s: the same manifest has changed it: %v", x.kind, again)
		}
		s.edit(x, "label removed", bob, "bob", merge, "metadata: {labels: {a: null}}")
		s.edit(x, "changed again", bob, "bob", merge, "metadata: {labels: {b: null}}")
		o = s.as("anna", x, merge, "metadata: {annotations: {"+stampAnnotation+": carl after 0}}")
		if stamp := o.GetAnnotations()[stampAnnotation]; !strings.HasPrefix(stamp, "bob ") {
			t.Errorf("%s: a client has set the stamp %q", x.kind, stamp)
		}
		s.edit(x, "changed with a forged stamp", anna, "anna", merge, forged("c", o))
		if x.kind == "Namespace" || x.kind == "Service" {
			s.edit(x, "changed with its status", bob, "bob", merge, "metadata: {labels: {c: null}}", "status")
		}
	}
	s.edit(cnp, "rules removed", bob, "bob", merge, "spec: {ingress: null, egress: [{}]}")
	s.blames(cnp, "deleted", author.Unknown, func() {
		if err := s.admin.objects.Resource(cilium).Namespace(defaultNS).Delete(t.Context(), cnp.name, metav1.DeleteOptions{}); err != nil {
			t.Fatal(err)
		}
	})
	s.edit(early, "with an older stamp", anna, "anna", merge, "metadata: {labels: {a: null}}")
	full := subject{namespacesResource, "Namespace", "", "full"}
	s.edit(full, "without room for a stamp", tool, "anna", apply, "metadata: {annotations: {a: "+strings.Repeat("x", 256<<10-1)+"}}")
	var many strings.Builder
	for i := range maxStampedAnnotations - 1 {
		fmt.Fprintf(&many, "a%d: %s, ", i, strings.Repeat("x", 250))
	}
	crowded := subject{namespacesResource, "Namespace", "", "crowded"}
	s.edit(crowded, "with many annotations", anna, "anna", apply, "metadata: {annotations: {"+many.String()+"}}")
	o = s.as("bob", crowded, merge, "metadata: {annotations: {"+stampAnnotation+": carl after 0}}")
	if o.GetAnnotations()[stampAnnotation] != "anna after 0" {
		t.Error("the policy gives up on a number of annotations with which stamps count")
	}

	s.stop()
	fresh := subject{namespacesResource, "Namespace", "", "fresh"}
	s.as("anna", fresh, apply, "metadata: {labels: {z: x}}")
	s.blames(fresh, "created while nobody follows", anna, s.follow)
	s.stop()
	s.as("anna", early, merge, "metadata: {labels: {b: x}}")
	s.as("bob", early, merge, "metadata: {labels: {c: x}}")
	s.blames(early, "changed while nobody follows", author.Unknown, s.follow)
	o = s.edit(fresh, "changed under the next follower", bob, "bob", merge, "metadata: {labels: {a: x}}")

	bindings := schema.GroupVersionResource{Group: admissionGroup, Version: "v1beta1", Resource: "mutatingadmissionpolicybindings"}
	if err := s.admin.objects.Resource(bindings).Delete(t.Context(), stampPolicy, metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	s.awaitStamps(fresh, false)
	testwait.True(t, "a finding", func() bool { return s.follower.stamps.findings() != nil })
	s.edit(fresh, "stamped without the binding", tool, "bob", merge, forged("b", o))
}
