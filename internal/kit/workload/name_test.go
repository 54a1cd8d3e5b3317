package workload

import "testing"

func TestNameOf(t *testing.T) {
	for pod, want := range map[string]string{
		"shop/web": "shop/web", "shop/web-7d4b9c6f5d-x2b5z": "shop/web", "shop/db-0": "shop/db",
		"shop/front-end": "shop/front-end", "kube-system/cilium-b4k7q": "kube-system/cilium",
		"ops/backup-29012345-bcdfg": "ops/backup", "": "", "a/-1": "a/-1",
	} {
		if got := NameOf(pod); got != want {
			t.Errorf("%s: %s, want %s", pod, got, want)
		}
	}
}
