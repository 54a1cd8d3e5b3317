package kubernetes

import (
	"fmt"
	"os"
	"reflect"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"github.com/varve-net/varve/cluster/epoch"
	"github.com/varve-net/varve/fsm/vip"
)

// `helm rollback` leaves the objects that agents have written, so the previous release must understand them.
func TestStoredObjectsAreThoseOfTheRelease(t *testing.T) {
	t.Parallel()
	var got strings.Builder
	fmt.Fprintln(&got, "Secret", secretName, keyFounder, keyAuthority, keyAddresses, keyEpoch)
	fmt.Fprintln(&got, "ConfigMap", findingsMap, keySummary, keyFindings)
	fmt.Fprintln(&got, "Lease", followerLease, warnerLease)
	fmt.Fprintln(&got, "condition", conditionValid, conditionStuck, reasonUp)
	fmt.Fprintln(&got, "annotation", markAnnotation, stampAnnotation)
	fmt.Fprintln(&got, "owner", userAgent, managedByValue, writtenLabel)
	printFields(&got, keyEpoch, reflect.TypeFor[epoch.Record]())
	printFields(&got, markAnnotation, reflect.TypeFor[epoch.Mark]())
	crds := append(basicDefinitions(), endpointDefinition())
	for _, k := range vip.Kinds() {
		crds = append(crds, edgeDefinition(k))
	}
	for _, crd := range crds {
		spec := crd.Object["spec"].(map[string]any)
		for _, v := range spec["versions"].([]any) {
			v := v.(map[string]any)
			fmt.Fprintln(&got, "CRD", crd.GetName(), spec["scope"], v["name"], v["served"], v["subresources"])
			fields, _, _ := unstructured.NestedMap(v, "schema", "openAPIV3Schema", "properties")
			for name, field := range fields {
				keepsNames := strings.Contains(fmt.Sprint(field), "additionalProperties:true")
				if !keepsNames && !strings.Contains(fmt.Sprint(field), "x-kubernetes-preserve-unknown-fields:true") {
					t.Errorf("CRD %s: the API server would prune the fields of other releases from %s", crd.GetName(), name)
				}
			}
		}
	}
	text, err := os.ReadFile("testdata/stored.txt")
	if err != nil {
		t.Fatal(err)
	}
	rules, want, _ := strings.Cut(string(text), "\n\n")
	if diff := cmp.Diff(want, got.String()); diff != "" {
		t.Errorf("testdata/stored.txt (-want +got):\n%s\n%s", diff, rules)
	}
}

// printFields prints the path and the type of each JSON field.
func printFields(out *strings.Builder, path string, of reflect.Type) {
	switch of.Kind() {
	case reflect.Slice:
		printFields(out, path+"[]", of.Elem())
	case reflect.Struct:
		for field := range of.Fields() {
			name, _, _ := strings.Cut(field.Tag.Get("json"), ",")
			if name != "-" {
				printFields(out, path+"."+name, field.Type)
			}
		}
	default:
		fmt.Fprintln(out, "JSON", path, of.Kind())
	}
}

func TestOnlyAServedVersionOfACRDIsUsed(t *testing.T) {
	t.Parallel()
	crd := manifestOf(t, "apiextensions.k8s.io/v1", "CustomResourceDefinition", "newer",
		`spec: {versions: [{name: v1, served: false}, {name: v2, served: false}, {name: v3, served: true}]}`)
	if got := served(crd, "v2"); got != "v3" {
		t.Errorf("the version is %s, want v3", got)
	}
}
