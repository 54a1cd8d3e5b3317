package kubernetes

import (
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

func TestAnObjectThatWaitsForAnUpgradeStopsNoOther(t *testing.T) {
	t.Parallel()
	s := newEdgeStation(t, VIPSettings{})
	want := func(summary string, inLog ...string) {
		t.Helper()
		var got []string
		var sources []*source
		for _, name := range []string{"namespaces", "services", podsName} {
			sources = append(sources, s.sources[name])
			got = append(got, slices.Sorted(s.sources[name].namesInLog(s.log.View()))...)
		}
		if diff := cmp.Diff(inLog, got); diff != "" {
			t.Errorf("the log (-want +got):\n%s", diff)
		}
		found := (&survey{Follower: s.Follower, sources: sources}).watched(time.Time{})
		if got := describe(found)[keySummary]; got != summary {
			t.Errorf("the summary is %q, want %q", got, summary)
		}
	}
	novel := map[string]string{"novel": "yes"}
	teller := pod("teller", "u3", nil)
	teller.Namespace = "bank"

	s.Log = olderNodes{s.log, "novel"}
	s.list("namespaces",
		&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "bank", Labels: novel}},
		&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "shop"}})
	s.list("services", balancerObject(t, "novel", 1, "", ""), balancerObject(t, "plain", 2, "", ""))
	s.list(podsName, pod("db", "u1", novel), pod("web", "u2", nil), teller)
	const waiting = "objects that wait for an upgrade: Namespace bank, "
	want(waiting+"Pod shop/db, Service shop/novel", "shop", "shop/plain", "shop/web")

	s.list(podsName, pod("db", "u1", novel), pod("web", "u2", nil), teller) // the same again
	want(waiting+"Pod shop/db, Service shop/novel", "shop", "shop/plain", "shop/web")

	s.list(podsName, pod("db", "u1", nil), pod("web", "u2", nil), teller) // a readable version does not wait
	want(waiting+"Service shop/novel", "shop", "shop/plain", "shop/db", "shop/web")

	s.Log = s.log
	s.release(time.Now().Add(time.Hour))
	s.settle()
	want(describe(nil)[keySummary], "bank", "shop", "shop/novel", "shop/plain", "bank/teller", "shop/db", "shop/web")
}
