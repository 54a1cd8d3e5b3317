package workload

import (
	"strings"
	"testing"

	"github.com/varve-net/varve/fsm"
)

func TestHas(t *testing.T) {
	long := strings.Repeat("a", 52)
	for _, tt := range []struct {
		what, workload, pod string
		want                bool
	}{
		{"Deployment", "web", "web-7d4b9c6f5d-x2x4z", true},
		{"short hash", "web", "web-7d4b9c-x2x4z", true},
		{"suffix of digits", "web", "web-7d4b9c6f5d-24567", true},
		{"ReplicaSet", "web-7d4b9c6f5d", "web-7d4b9c6f5d-x2x4z", true},
		{"StatefulSet", "db", "db-12", true},
		{"DaemonSet", "agent", "agent-x2x4z", true},
		{"CronJob", "backup", "backup-29123450-x2x4z", true},
		{"Job of a CronJob", "backup-29123450", "backup-29123450-x2x4z", true},
		{"cut hash", long, long + "-7d4b9x2x4z", true},
		{"cut name", long + "-operator", long + "-operax2x4z", true},
		{"another cut name", long, long + "-operax2x4z", false},
		{"longer name", "web", "web-db-x2x4z", false},
		{"numbered Deployment", "web", "web-2-7d4b9c6f5d-x2x4z", false},
		{"word", "web", "web-admin", false},
		{"another namespace", "web", "shop/web-x2x4z", false},
		{"another cluster", "web", "west/default/web-0", false},
	} {
		pod, _ := Parse(tt.pod)
		if got := Lookup(fsm.View{}, tt.workload).Matches(pod.String()); got != tt.want {
			t.Errorf("%s: %s has %s: got %v", tt.what, tt.workload, tt.pod, got)
		}
	}
}

func TestNamespaceMatchesItsPods(t *testing.T) {
	name := Name{Ref: fsm.ParseEndpointRef("shop/")}
	if !name.Matches("shop/web") || name.Matches("bank/web") {
		t.Error("shop/ must match the pods of shop, and no others")
	}
}
