package suggest

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func workload(labels string) Workload {
	w := Workload{"shop", map[string]string{}}
	for pair := range strings.FieldsSeq(labels) {
		key, value, _ := strings.Cut(pair, "=")
		w.Labels[key] = value
	}
	return w
}

func TestSelectorsHaveOnlyLabelsThatStay(t *testing.T) {
	t.Parallel()
	const stay = "app.kubernetes.io/name=web app.kubernetes.io/instance=prod " +
		"release=prod track=daily team=blue chart-museum=on index=logs review=yes " +
		"helm.toolkit.fluxcd.io/name=web service.istio.io/canonical-name=web serving.knative.dev/service=web run=web "
	const change = "version=v1 app.kubernetes.io/version=1 helm.sh/chart=web-1 chart=web-1 pod-template-hash=a controller-revision-hash=a " +
		"pod-template-generation=1 statefulset.kubernetes.io/pod-name=web-0 apps.kubernetes.io/pod-index=0 job-name=web-1 " +
		"batch.kubernetes.io/job-name=web-1 controller-uid=a batch.kubernetes.io/controller-uid=a rollouts-pod-template-hash=a " +
		"service.istio.io/canonical-revision=v1 istio.io/rev=default serving.knative.dev/revision=web-00001 app=web-00001 " +
		"serving.knative.dev/revisionUID=a serving.knative.dev/configurationGeneration=1 topology.kubernetes.io/zone=a " +
		"tags.datadoghq.com/version=1 git-sha=a build-id=7 appVersion=1 checksum/config=a image=v1.2.3 skaffold.dev/run-id=a " +
		"moniker.spinnaker.io/sequence=12 try_number=1 day=2026-12-27 source=3f83adae deploy=web-v012 cnpg.io/instanceRole=primary " +
		"role=stable color=blue stage=preview canary=true vault-active=true spilo-role=standby_leader"
	w := workload(stay + change)
	other := workload(strings.Replace(stay, "run=web", "run=other", 1)) // so the identifying labels are not enough
	got, warnings := withWarnings([]Flow{{Party{Workload: &w}, Party{Workload: &w}, "TCP", 80, Evidence{}}}, []Workload{w, other})
	want := workload(stay).Labels
	if diff := cmp.Diff(Selector{Labels: want}, got[0].Spec.Subject); diff != "" || len(warnings) > 0 {
		t.Errorf("warnings %v, (-want +got):\n%s", warnings, diff)
	}
	want[namespaceLabel] = "shop"
	if !maps.Equal(got[0].Spec.Ingress[0].FromEndpoints[0].Labels, want) {
		t.Errorf("the peer has the selector %v", got[0].Spec.Ingress[0].FromEndpoints)
	}
}

func TestSelectorsMatchOneWorkloadOrWarn(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		seen          string
		same, others  []string // known workloads that the selector must match, and must not
		next, warning string
	}{
		{seen: "app=web version=v1", others: []string{"app=web track=daily version=v1", "app=db"}, next: "app=web version=v2 helm.sh/chart=b"},
		{seen: "app=web version=v1", same: []string{"app=web version=v2"}, next: "app=web", warning: "differ in version"},
		{seen: "app=shop", others: []string{"app=shop job-name=migrate-1"}, next: "app=shop version=v2"},
		{seen: "app=shop job-name=migrate-1", others: []string{"app=shop"}, next: "app=shop job-name=migrate-2"},
		{
			seen: "app=shop job-name=migrate-1", same: []string{"app=shop job-name=backup-1"},
			next: "app=shop job-name=migrate-2", warning: "differ in job-name",
		},
		{seen: "job-name=a-1", others: []string{"app=web", "", "app=db job-name=b"}, next: "job-name=a-2", warning: "no label that stays"},
		{seen: "app=web slot=blue", others: []string{"app=db slot=blue"}, next: "app=web slot=green"},
		{seen: "app=shop task=pay", others: []string{"app=shop task=admin", "app=shop task=mail"}, next: "app=shop task=pay"},
		{seen: "app=web slot=blue", same: []string{"app=web slot=green"}, next: "app=web slot=red", warning: "differ in slot"},
		{seen: "dag_id=etl try_number=1", others: []string{"dag_id=mail try_number=1"}, next: "dag_id=etl try_number=2"},
		{seen: "app=db shard=1", same: []string{"app=db shard=2"}, next: "app=db shard=3", warning: "differ in shard"},
		{seen: "app=db role=primary", same: []string{"app=db role=replica"}, next: "app=db role=replica", warning: "differ in role"},
		{seen: "app=ci role=master", others: []string{"app=ci role=worker"}, next: "app=ci role=master", warning: "role, whose value may change"},
		{seen: "app=web role=stable", others: []string{"app=db role=stable"}, next: "app=web role=canary"},
		{seen: "app=web role=active", next: "app=web role=preview"},
		{
			seen: "app=web release=stable", others: []string{"app=web release=other"},
			next: "app=web release=stable", warning: "release, whose value may change",
		},
		{seen: "app=web", same: []string{"app=web track=canary"}, next: "app=web track=stable", warning: "differ in track"},
		{seen: "run=web color=blue", others: []string{"run=db color=blue"}, next: "run=web color=green"},
		{seen: "run=web team=blue", others: []string{"run=web team=green"}, next: "run=web team=blue"},
		{seen: "app=web env=stable", next: "app=web env=canary"},
		{seen: "app=web env=preview", others: []string{"app=web env=stable"}, next: "app=web env=preview"},
		{seen: "app=canary", others: []string{"app=stable"}, next: "app=canary"},
		{seen: "app=web-blue", others: []string{"app=web-green"}, next: "app=web-blue", warning: "app, whose value may change"},
		{seen: "app=1", others: []string{"app=2"}, next: "app=1"},
		{seen: "shard=1", others: []string{"shard=2"}, next: "shard=1", warning: "shard, whose value may change"},
		{seen: "", others: []string{"app=web", "version=1"}, next: "", warning: "no label that stays"},
	} {
		seen, known := workload(c.seen), []Workload{}
		for _, labels := range append(c.same, c.others...) {
			known = append(known, workload(labels))
		}
		got, warnings := withWarnings([]Flow{{Party{Workload: &seen}, Party{Entity: "world"}, "TCP", 80, Evidence{}}}, known)
		own := got[max(0, slices.IndexFunc(got, func(p Policy) bool { return p.Spec.Subject.Matches(seen) }))]
		selector, warning := own.Spec.Subject, warnings[own.Metadata]
		for i, w := range append(known, seen, workload(c.next)) {
			if want := i < len(c.same) || i >= len(known); selector.Matches(w) != want {
				t.Errorf("%q: %+v matches %v: %t", c.seen, selector, w.Labels, !want)
			}
		}
		if !strings.Contains(warning, c.warning) || (c.warning == "" && warning != "") {
			t.Errorf("%q: the warning is %q, want %q", c.seen, warning, c.warning)
		}
	}
}

func TestARuleHasNoMorePeersThanAllowed(t *testing.T) {
	t.Parallel()
	web := workload("app=web")
	var flows []Flow
	for i := range maxPeers + 1 {
		flows = append(flows, Flow{Party{CIDR: fmt.Sprintf("198.18.%d.%d/32", i/256, i%256)}, Party{Workload: &web}, "TCP", 80, Evidence{}})
	}
	if rules := Policies(flows, nil)[0].Spec.Ingress; len(rules) != 2 || len(rules[0].FromCIDR) != maxPeers || len(rules[1].FromCIDR) != 1 {
		t.Errorf("got %d rules, the first with %d peers", len(rules), len(rules[0].FromCIDR))
	}
}

func TestASelectorThatNeedsAStageGetsTheOtherStage(t *testing.T) {
	t.Parallel()
	for _, key := range []string{"role", "track"} {
		client, stable := workload("app=client"), workload("app=web "+key+"=stable")
		canary, worker := workload("app=web "+key+"=canary"), workload("app=web "+key+"=worker")
		got := Policies([]Flow{{Party{Workload: &client}, Party{Workload: &stable}, "TCP", 80, Evidence{}}}, []Workload{client, stable, worker})
		for i, w := range []Workload{stable, canary, worker} {
			w.Labels[namespaceLabel] = "shop"
			isolated := slices.ContainsFunc(got, func(p Policy) bool {
				return p.Spec.Subject.Matches(w) && len(p.Spec.Ingress[0].FromEndpoints) == 1
			})
			allowed := slices.ContainsFunc(got[0].Spec.Egress, func(r Rule) bool { return r.ToEndpoints[0].Matches(w) })
			if want := i < 2; isolated != want || allowed != want {
				t.Errorf("%v: isolated %t, allowed %t", w.Labels, isolated, allowed)
			}
		}
	}
}

func withWarnings(flows []Flow, known []Workload) ([]Policy, map[Metadata]string) {
	d, warnings := NewDraft(flows, known), map[Metadata]string{}
	all := d.Policies(func(*Need) bool { return true })
	for _, p := range all {
		if text := d.Warning(p); text != "" {
			warnings[p.Metadata] = text
		}
	}
	return all, warnings
}
