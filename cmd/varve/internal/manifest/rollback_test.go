//go:build !unit

package manifest

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"sigs.k8s.io/yaml"

	"github.com/varve-net/varve/internal/testkit/testbin"
	"github.com/varve-net/varve/internal/x/version"
)

// lastingFacts returns what must stay in a manifest: the fields that Kubernetes cannot change, the node's folders, and
// the RBAC rules, which agents of two releases share during a rollout.
func lastingFacts(t *testing.T, manifest []byte) (facts []string) {
	t.Helper()
	for document := range strings.SplitSeq(string(manifest), "\n---\n") {
		var o struct {
			Kind     string
			Metadata struct{ Name string }
			RoleRef  object
			Rules    []struct{ APIGroups, Resources, ResourceNames, Verbs []string }
			Spec     struct {
				Selector object
				Template struct {
					Spec struct{ Volumes []struct{ HostPath object } }
				}
			}
		}
		if err := yaml.Unmarshal([]byte(document), &o); err != nil {
			t.Fatal(err)
		}
		add := func(words ...any) { facts = append(facts, o.Kind+" "+o.Metadata.Name+": "+fmt.Sprintln(words...)) }
		add("selector", o.Spec.Selector, "roleRef", o.RoleRef)
		for _, volume := range o.Spec.Template.Spec.Volumes {
			add("hostPath", volume.HostPath["path"])
		}
		for _, rule := range o.Rules {
			if rule.ResourceNames == nil {
				rule.ResourceNames = []string{"*"}
			}
			for _, right := range product(rule.Verbs, rule.APIGroups, rule.Resources, rule.ResourceNames) {
				add(right)
			}
		}
	}
	return facts
}

// product returns all combinations of one word from each list.
func product(lists ...[]string) (all []string) {
	if len(lists) == 1 {
		return lists[0]
	}
	for _, rest := range product(lists[1:]...) {
		for _, word := range lists[0] {
			all = append(all, word+" "+rest)
		}
	}
	return all
}

func TestTheLastReleaseCanTakeOverTheObjects(t *testing.T) {
	const path = "deploy/kubernetes/varve.yaml"
	last := version.LastRelease()
	released := testbin.ReleaseFile(t, last, path)
	current, err := os.ReadFile(repository + path)
	if err != nil {
		t.Fatal(err)
	}
	have := lastingFacts(t, current)
	for _, fact := range lastingFacts(t, []byte(released)) {
		if !slices.Contains(have, fact) {
			t.Errorf("a rollback to %s needs %s", last, fact)
		}
	}
}

// A rollback would delete a CRD that the chart has added, with all its objects. Agents install the CRDs.
func TestARollbackDeletesNoCRDAndRunsNoHook(t *testing.T) {
	forbidden := regexp.MustCompile(`kind: CustomResourceDefinition|(pre|post)-rollback`)
	templates, _ := filepath.Glob(repository + chart + "/templates/*")
	if len(templates) == 0 {
		t.Fatal("the chart has no templates")
	}
	for _, path := range templates {
		text, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		if forbidden.Match(text) {
			t.Errorf("%s has %q", path, forbidden.Find(text))
		}
	}
}
