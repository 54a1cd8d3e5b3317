//go:build apiserver

package kubernetes

import (
	"log/slog"
	"os/exec"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/fields"
	"sigs.k8s.io/yaml"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/orchestrator"
)

// eventsOf lists the events of a pod as `kubectl describe` does.
func (s rightsCluster) eventsOf(pod *corev1.Pod) []corev1.Event {
	s.Helper()
	selector := fields.Set{"involvedObject.name": pod.Name, "involvedObject.namespace": pod.Namespace, "involvedObject.uid": string(pod.UID)}
	var list corev1.EventList
	s.check(s.admin.core.Get().Namespace(pod.Namespace).Resource("events").
		Param("fieldSelector", selector.String()).Do(s.Context()).Into(&list))
	return list.Items
}

func (s rightsCluster) tryDropEvents(voter, worker *Client) {
	name := strings.Repeat("a", 253)
	s.do(apiCall{
		"create", homePath + "pods",
		"{metadata: {name: " + name + "}, spec: {nodeName: voter, serviceAccountName: varve, containers: [{name: a, image: a}]}}",
	})
	var pod corev1.Pod
	s.check(s.admin.core.Get().AbsPath(homePath + "pods/" + name).Do(s.Context()).Into(&pod))
	w := orchestrator.PodWarning{
		Pod: fsm.EndpointRef{Namespace: pod.Namespace, Name: name}, UID: workloadOf(&pod).Uid, ID: "one", Advice: "See: why",
	}
	wantCount := func(by orchestrator.PodWarner, count, want int32, message string) corev1.Event {
		s.Helper()
		w.Count, w.Message = count, message+strings.Repeat(".", 2*maxEventBytes)
		got, err := by.WarnPod(s.Context(), w)
		s.check(err)
		events := s.eventsOf(&pod)
		if len(events) != 1 {
			s.Fatalf("%s: %d events", message, len(events))
		}
		e := events[0]
		whole := strings.HasPrefix(e.Message, message) && strings.HasSuffix(e.Message, w.Advice)
		counted := got == want && e.Count == want
		if !counted || e.Type != corev1.EventTypeWarning || !whole {
			s.Errorf("%s: count %d, want %d: %v", message, got, want, e)
		}
		return e
	}
	wantCount(voter.PodWarner(), 1, 1, "new")
	wantCount(voter.PodWarner(), 2, 2, "repeated")
	path := homePath + "events/" + wantCount(voter.PodWarner(), 1, 2, "by a new leader").Name
	s.do(apiCall{"delete", path, ""})
	recorder, err := newRecorder(s.config(), false, slog.New(slog.DiscardHandler))
	s.check(err)
	wantCount(recorder.PodWarner(), 3, 3, "expired, by a recorder")

	const onlyDrops = "only events of dropped packets"
	s.wantRefused(worker, apiCall{"patch", path, "count: 9"}, onlyVoters)
	s.wantRefused(voter, apiCall{"patch", path, "reason: Killing"}, onlyDrops)
	s.do(apiCall{
		"create", homePath + "events",
		"{metadata: {name: other}, reason: Waiting, involvedObject: {apiVersion: cilium.io/v2, namespace: kube-system}}",
	})
	s.wantRefused(worker, apiCall{"patch", homePath + "events/other", "count: 9"}, onlyDrops)
	s.wantRefused(voter, apiCall{"patch", homePath + "events/other", "reason: PacketDrop"}, onlyDrops)
}

func TestTheChartAddsPoliciesToUserRoles(t *testing.T) {
	t.Parallel()
	text, err := exec.CommandContext(t.Context(), "helm", "template", "varve", "../../deploy/helm/varve", "--kube-version=1.34.0",
		"--set=rbac.aggregateToUserRoles=true", "-s=templates/user-roles.yaml").Output()
	if err != nil {
		t.Fatal(err)
	}
	got := map[string][]roleRule{}
	for document := range strings.SplitSeq(string(text), "\n---\n") {
		var role struct {
			Metadata struct{ Labels map[string]string }
			Rules    []roleRule
		}
		if err := yaml.Unmarshal([]byte(document), &role); err != nil {
			t.Fatal(err)
		}
		for key, value := range role.Metadata.Labels {
			got[key+"="+value] = role.Rules
		}
	}
	may := func(verbs ...string) []roleRule {
		return []roleRule{{APIGroups: []string{ciliumGroup}, Resources: []string{"ciliumnetworkpolicies"}, Verbs: verbs}}
	}
	want := map[string][]roleRule{
		"rbac.authorization.k8s.io/aggregate-to-view=true":  may("get", "list", "watch"),
		"rbac.authorization.k8s.io/aggregate-to-admin=true": may("create", "update", "patch", "delete", "deletecollection"),
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("(-want +got)\n%s", diff)
	}
}

func TestTheRecordersChartWritesEventsOnlyIfAsked(t *testing.T) {
	t.Parallel()
	for values, want := range map[string]bool{
		"hubble.address=relay:80": false, "hubble.address=relay:80,hubble.dropEvents.enabled=true": true,
	} {
		text, err := exec.CommandContext(t.Context(), "helm", "template", "varve", "../../deploy/helm/varve-recorder", "--kube-version=1.34.0",
			"--set=image.repository=varve,"+values).CombinedOutput()
		hasRight := strings.Contains(string(text), "resources: [events]")
		hasFlag := strings.Contains(string(text), "--hubble-drop-events")
		if err != nil || hasRight != want || hasFlag != want {
			t.Errorf("%s: %v: %s", values, err, text)
		}
	}
}
