package kubernetes

import (
	"strings"
	"testing"
)

func TestPreviewWarnsOfOmittedParts(t *testing.T) {
	const manifest = `{"apiVersion": "cilium.io/v2alpha1", "kind": "CiliumBGPAdvertisement",
		"metadata": {"name": "x"}, "spec": {"advertisements": [
		{"advertisementType": "PodCIDR", "attributes": {"communities": {"wellKnown": ["llgr-stale"]}}},
		{"advertisementType": "CiliumPodIPPool"}]}}`
	got := Preview([]byte(manifest), "default")
	if got.Invalid != nil || len(got.Lacks) != 2 {
		t.Fatalf("%+v", got)
	}
	if !strings.HasPrefix(got.Lacks[0], "spec.advertisements[1]: the advertisementType") || !strings.Contains(got.Lacks[1], "llgr-stale") {
		t.Errorf("%+v", got)
	}
}
