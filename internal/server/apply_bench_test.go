package server

import (
	"fmt"
	"testing"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/gitops"
)

// largeFolder has one file for each object: Namespaces, and 40 Services and 59 policies in each. All differ by version.
func largeFolder(objects, version int) *varvev1.ApplyObjectsRequest {
	manifests := make([]string, objects)
	for i := range manifests {
		metadata := fmt.Sprintf("{name: app-%d, namespace: team-%d}", i%100, i/100)
		switch {
		case i%100 == 0:
			manifests[i] = fmt.Sprintf("{apiVersion: v1, kind: Namespace, metadata: {name: team-%d, labels: {version: v%d}}}", i/100, version)
		case i%100 <= 40:
			manifests[i] = fmt.Sprintf("{apiVersion: v1, kind: Service, metadata: %s, spec: {selector: {app: app-%d}, ports: [{port: %d}]}}",
				metadata, i%100, 1000+version)
		default:
			peer := fmt.Sprintf("toEndpoints: [{matchLabels: {app: app-%d}}]", i%40+1)
			if i%10 == 1 {
				peer = fmt.Sprintf("toServices: [{k8sService: {serviceName: app-%d, namespace: team-%d}}]", i%40+1, i/100)
			}
			manifests[i] = fmt.Sprintf(
				"{apiVersion: cilium.io/v2, kind: CiliumNetworkPolicy, metadata: %s, spec: {endpointSelector: {matchLabels: {app: app-%d}}, "+
					"egress: [{%s, toPorts: [{ports: [{port: '%d'}]}]}]}}", metadata, i%100, peer, 1000+version)
		}
	}
	return folderOf(manifests...)
}

// BenchmarkApplyFolder changes all objects of a folder. The limit is to parse it.
func BenchmarkApplyFolder(b *testing.B) {
	for _, objects := range []int{1250, 5000, 20000} {
		b.Run(fmt.Sprintf("parse/%d", objects), func(b *testing.B) {
			files := largeFolder(objects, 0).Files
			for b.Loop() {
				if _, err := gitops.ReadApplyInput(files, gitops.ApplyDefaults{}); err != nil {
					b.Fatal(err)
				}
			}
		})
		b.Run(fmt.Sprintf("apply/%d", objects), func(b *testing.B) {
			k := newKit(b)
			for version := 0; b.Loop(); version++ {
				if _, err := k.Objects.Apply(b.Context(), connect.NewRequest(largeFolder(objects, version))); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}
