//go:build apiserver

package kubernetes

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"github.com/varve-net/varve/policy"
)

func TestTheSchemaRefusesTyposAndWidensNothing(t *testing.T) {
	s := newAPIServer(t)
	c := s.client()
	old := definition(cilium, "Namespaced", "CiliumNetworkPolicy", "ciliumnetworkpolicy")
	if _, err := c.objects.Resource(definitionsResource).Create(t.Context(), old, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	if _, err := c.installDefinitions(t.Context()); err != nil {
		t.Fatal(err)
	}
	s.apply(c, cilium, `{"apiVersion": "cilium.io/v2", "kind": "CiliumNetworkPolicy", "metadata": {"namespace": "default", "name": "stored"},
		"spec": {"endpointSelector": {}, "ingres": [{"fromEntities": ["host"]}]}}`)
	try := func(spec, validation string) (*unstructured.Unstructured, error) {
		o := ciliumPolicy(t, "db", "endpointSelector: {}, "+spec)
		o.SetNamespace(defaultNS)
		options := metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}, FieldValidation: validation}
		return c.objects.Resource(cilium).Namespace(defaultNS).Create(t.Context(), o, options)
	}
	for _, d := range allDefinitions() {
		if err := c.completeDefinition(t.Context(), d); err != nil {
			t.Fatal(err)
		}
	}
	s.await("the new schema", func() bool { _, err := try("ingres: [{}]", "Strict"); return err != nil })

	objects := c.objects.Resource(cilium).Namespace(defaultNS)
	earlier, err := objects.Get(t.Context(), "stored", metav1.GetOptions{})
	if err != nil || !strings.Contains(fmt.Sprint(earlier.Object["spec"]), "ingres:") {
		t.Errorf("a stored policy must keep its misspelt field: %v, %v", earlier, err)
	}
	applied := ciliumPolicy(t, "applied", "endpointSelector: {}, ingress: [{toPorts: [{ports: [{port: '80'}]}]}]")
	applied.Object["metadata"] = map[string]any{"name": "applied"}
	if _, err := objects.Apply(t.Context(), "applied", applied, metav1.ApplyOptions{FieldManager: "flux"}); err != nil {
		t.Errorf("server-side apply: %v", err)
	}

	const port = "toPorts: [{ports: [{port: '80'}]}]"
	for spec, word := range map[string]string{
		"ingress: [{}], egres: [{}]":                                "unknown field",
		"ingress: [{fromEntities: [hots]}]":                         "hots",
		"ingress: [{fromCIDR: [192.0.2/24]}]":                       "192.0.2/24",
		"ingress: [{fromCIRD: [192.0.2.0/24], " + port + "}]":       "unknown field",
		"ingress: [{fromEndpoints: [{matchLabel: {app: web}}]}]":    "matchLabel",
		"ingress: [{toPorts: [{ports: [{port: '65536'}]}]}]":        "65536",
		"ingress: [{toPorts: [{ports: [{port: a, protocol: T}]}]}]": "protocol",
	} {
		if _, err := try(spec, "Strict"); err == nil || !strings.Contains(err.Error(), word) {
			t.Errorf("%s: got %v, want an error with %q", spec, err, word)
		}
		stored, err := try(spec, "Ignore")
		if err != nil {
			continue
		}
		if parsed, err := policyOf(stored, "default"); err == nil && len(parsed.Changes) == 0 {
			t.Errorf("%s: without validation, it silently becomes %v", spec, stored.Object["spec"])
		}
	}
	wantValidPoliciesStored(t, s, c)
}

// manifestsIn returns a file's text, and the policies of its lines if these are test cases in JSON.
func manifestsIn(text []byte) [][]byte {
	manifests := [][]byte{text}
	for line := range bytes.Lines(text) {
		var c struct{ Policies []json.RawMessage }
		if json.Unmarshal(line, &c) == nil && len(c.Policies) > 0 {
			manifests = append(manifests, c.Policies[0])
		}
	}
	return manifests
}

// wantValidPoliciesStored sends the valid policies of the parser's tests, or of the folder in POLICY_CORPUS.
func wantValidPoliciesStored(t *testing.T, s *apiServer, c *Client) {
	t.Helper()
	var valid []*policy.Policy
	err := filepath.WalkDir(cmp.Or(os.Getenv("POLICY_CORPUS"), "../../policy/testdata"), func(path string, d os.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		text, err := os.ReadFile(path)
		for _, manifest := range manifestsIn(text) {
			policies, _, _ := policy.Parse(path, manifest, policy.Options{}) // an invalid one has none
			valid = append(valid, policies...)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	sent := 0
	for _, p := range valid {
		for _, k := range policyKinds {
			if k.kind != p.Ref.Kind || k.resource.Group != ciliumGroup {
				continue
			}
			o := new(unstructured.Unstructured)
			if err := json.Unmarshal([]byte(p.Set.Manifest), o); err != nil {
				t.Fatal(err)
			}
			o.Object["metadata"], o.Object["apiVersion"] = map[string]any{"name": "a"}, k.resource.GroupVersion().String()
			objects := c.objects.Resource(k.resource).Namespace(map[bool]string{true: defaultNS}[policy.KindNamespaced(k.kind)])
			_, err := objects.Create(s.Context(), o, metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}, FieldValidation: "Strict"})
			if err != nil {
				t.Errorf("%s: %v", p.Set.Manifest, err)
			}
			sent++
		}
	}
	if t.Logf("%d valid policies", sent); sent < 10 {
		t.Error("too few policies to prove anything")
	}
}
