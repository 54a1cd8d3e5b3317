package reduce

import (
	"testing"

	"google.golang.org/protobuf/proto"
	"sigs.k8s.io/yaml"

	"github.com/varve-net/varve/policy"
)

// A policy that varve supports stays as it is. Of any other one, the stored manifest means what is enforced, and the changes are named.
func FuzzParse(f *testing.F) {
	for _, spec := range []string{
		`ingress: [{fromEndpoints: [{}], toPorts: [{ports: [{port: "80"}], rules: {kafka: [{topic: a}]}}]}]`,
		`ingress: [{fromEndpoints: [{}], authentication: {mode: required}}], egressDeny: [{toCIDR: [10.0.0.0/8]}]`,
		`egress: [{toEntities: [world], toPorts: [{ports: [{port: "443"}], terminatingTLS: {secret: {name: s}}}]}]`,
		`ingress: [{fromRequires: [{matchLabels: {a: b}}]}, {}]`,
	} {
		manifest, err := yaml.YAMLToJSON([]byte(cnp(spec)))
		if err != nil {
			f.Fatal(err)
		}
		f.Add(manifest)
	}
	f.Fuzz(func(t *testing.T, manifest []byte) {
		plain, _, plainErr := policy.Parse("", manifest, policy.Options{})
		r, err := Parse(manifest, policy.Options{})
		switch {
		case plainErr == nil && len(plain) == 1:
			if err != nil || !proto.Equal(r.Policy.Set, plain[0].Set) {
				t.Errorf("a supported policy has changed: %+v, %v", r, err)
			}
		case err != nil:
		case len(r.Changes) == 0:
			t.Errorf("no change is named for %v", plainErr)
		case !proto.Equal(whole(t, r.Policy.Set.Manifest).Set, r.Policy.Set):
			t.Errorf("the manifest differs from the rules: %s", r.Policy.Set.Manifest)
		}
	})
}
