package manifests

import (
	"bytes"
	"testing"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/gitops"
	"github.com/varve-net/varve/internal/x/input"
)

// Manifests that can be read do not differ from themselves.
func FuzzRead(f *testing.F) {
	f.Add([]byte(`apiVersion: apps/v1
kind: Deployment
metadata: {name: web, namespace: shop}
spec: {template: {metadata: {labels: {app: web}}, spec: {serviceAccountName: a, containers: [{ports: [{name: http, containerPort: 80}]}]}}}
---
{apiVersion: v1, kind: Namespace, metadata: {name: shop, labels: {team: a}}}
---
{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {selector: {app: web}, ports: [{port: 80}]}}
---
{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: p}, spec: {podSelector: {}}}
`))
	f.Add([]byte(`{"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "a"}, ` +
		`"spec": {"hostNetwork": true}} {"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n"}}`))
	f.Fuzz(func(t *testing.T, text []byte) {
		var sources [2]*Source
		for i := range sources {
			var err error
			sources[i], err = Read(t.Context(), input.StdinPath,
				Options{Cluster: "default", Options: gitops.Options{Stdin: bytes.NewReader(text)}})
			if err != nil {
				return
			}
		}
		if Parse(sources) != nil {
			return
		}
		environments, _ := Environments(sources)
		c, err := Combine(environments[0].Readings[0].Sides, fsm.New("default").View(), "")
		if err == nil && len(c.Set)+len(c.Deleted)+len(c.Gaps) > 0 && len(sources[0].gaps) == 0 {
			t.Errorf("set %v, deleted %v, undecided %v", c.Set, c.Deleted, c.Gaps)
		}
	})
}
