package kubernetes

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/internal/testkit/testpage"
	"github.com/varve-net/varve/policy"
)

func TestReferenceOfEngines(t *testing.T) {
	table := testpage.Header("engine", "DaemonSets", "NetworkPolicy", "further kinds", "source")
	for _, e := range engines() {
		enforces := map[recorded.Fact]string{recorded.Yes: "enforced", recorded.No: "ignored", recorded.Unknown: "not known"}[e.enforces]
		if e.onlyWith != "" {
			enforces += " with the flag `" + strings.TrimPrefix(e.onlyWith, "--") + "`"
		}
		if e.notWith != "" {
			enforces += " unless it has the flag `" + strings.TrimPrefix(e.notWith, "--") + "`"
		}
		if e.offBy != "" {
			enforces += " unless it has `" + e.offBy + "`"
		}
		if e.onlyImage != nil {
			enforces += "; known only of the image " + e.imageText
		}
		if e.needsOwner {
			enforces += "; known only for pods with an owner"
		}
		var kinds []string
		for _, s := range e.reads {
			text := policy.KindName(s.kind)
			if s.last == math.MaxInt {
				text += fmt.Sprint(" since minor version ", s.first)
			} else if s.first != 0 {
				text += fmt.Sprint(" in minor versions ", s.first, " to ", s.last)
			}
			kinds = append(kinds, text)
		}
		if len(e.mayRead) > 0 {
			kinds = append(kinds, "not known for those of `policy.networking.k8s.io`")
		}
		table += testpage.Row(e.name, strings.ReplaceAll(e.daemons, " ", ", "), enforces, strings.Join(kinds, "; "), e.source)
	}
	testpage.Check(t, "../../docs/reference/cnis.md", table)
}

func TestEnforcementNeedsPositiveKnowledge(t *testing.T) {
	t.Parallel()
	for _, x := range []struct {
		images, arg      string
		enforces         recorded.Fact
		ignored, unknown policy.Kind
	}{
		{"kube-router", "", recorded.Yes, policy.KindAdminNetworkPolicy, 0},
		{"kube-router", "--run-firewall=false", recorded.No, 0, 0},
		{"amazon-k8s-cni:v1", "", recorded.No, 0, 0},
		{"amazon-k8s-cni:v1", "--enable-network-policy=true", recorded.Yes, policy.KindClusterNetworkPolicy, 0},
		{"calico/node@sha256:0", "", recorded.Yes, policy.KindCiliumNetworkPolicy, policy.KindClusterNetworkPolicy},
		{"kindnetd", "", recorded.Unknown, policy.KindCiliumNetworkPolicy, policy.KindAdminNetworkPolicy},
		{"kindest/kindnetd:v20240513-cd2ac642", "", recorded.Unknown, 0, 0},
		{"kindest/kindnetd:v20240719-e7903573", "", recorded.Yes, 0, policy.KindAdminNetworkPolicy},
		{"kindest/kindnetd:v20260820-69b56db7", "-network-policy=false", recorded.No, 0, 0},
		{"weaveworks/weave-npc:2.8.1", "", recorded.Yes, policy.KindAdminNetworkPolicy, 0},
		{"openshift-sdn", "", recorded.Unknown, policy.KindAdminNetworkPolicy, 0},
		{"kubeovn/kube-ovn", "", recorded.Unknown, 0, policy.KindAdminNetworkPolicy},
		{"calico/node:v3.28.0 cilium/cilium:v1.19.4", "", recorded.Yes, policy.KindAdminNetworkPolicy, policy.KindCiliumNetworkPolicy},
		{"", "", recorded.Unknown, 0, 0}, // only cilium-config is left
	} {
		s := signs{configs: make([]corev1.ConfigMap, 1)}
		for image := range strings.FieldsSeq(x.images) {
			s.daemons = append(s.daemons, signsOf(image, nil).daemons...)
			s.daemons[0].Spec.Template.Spec.Containers[0].Args = strings.Fields(x.arg)
		}
		d := s.dialect()
		has := func(kinds []string, k policy.Kind) bool { return k == 0 || slices.Contains(kinds, policy.KindName(k)) }
		if d.Enforces != x.enforces || !has(d.IgnoredKinds, x.ignored) || !has(d.UnknownKinds, x.unknown) {
			t.Errorf("%s %s: %+v", x.images, x.arg, d)
		}
	}
}
