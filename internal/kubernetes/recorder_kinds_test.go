package kubernetes

import (
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
)

func signsOf(image string, settings map[string]string) signs {
	var d daemon
	d.Spec.Template.Spec.Containers = []corev1.Container{{Image: image}}
	return signs{daemons: []daemon{d}, configs: []corev1.ConfigMap{{Data: settings}}}
}

func TestEachCNIEnforcesItsTiers(t *testing.T) {
	t.Parallel()
	for _, x := range []struct{ image, setting, want string }{
		{"calico/node:v3.28.2", "", ""},
		{"calico/node:v3.29.0", "", "Admin"},
		{"calico/node:v3.31.4", "", "Admin BaselineAdmin"},
		{"calico/node:v3.32.0", "", "Cluster"},
		{"cilium/cilium:v1.20.0", "", ""},
		{"cilium/cilium:v1.20.0", "enable-k8s-cluster-network-policy", "Cluster"},
	} {
		d := signsOf(x.image, map[string]string{x.setting: "true"}).dialect()
		enforced := slices.DeleteFunc([]string{"Admin", "BaselineAdmin", "Cluster"}, func(kind string) bool {
			return slices.Contains(d.IgnoredKinds, kind+"NetworkPolicy")
		})
		if !slices.Equal(enforced, strings.Fields(x.want)) {
			t.Errorf("%v: it enforces %q", x, enforced)
		}
	}
}

func TestANodesOwnSettingsAreADoubt(t *testing.T) {
	t.Parallel()
	for key, doubts := range map[string]bool{"policy-audit-mode": true, "debug": false} {
		s := signsOf("cilium/cilium:v1.20.0", nil)
		s.overrides = make([]nodeConfig, 1)
		s.overrides[0].Spec.Defaults = map[string]string{key: "true"}
		if d := s.dialect(); (d.Unread != "") != doubts {
			t.Errorf("%s: %q", key, d.Unread)
		}
	}
}
