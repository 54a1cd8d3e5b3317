package manifests

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/gitops"
	"github.com/varve-net/varve/internal/kit/assertion"
	"github.com/varve-net/varve/internal/policies/policydiff"
	"github.com/varve-net/varve/internal/x/input"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// assertionsConfigMap begins the name of a ConfigMap with the assertions of a recorder. kustomize may add a hash.
const assertionsConfigMap = "varve-assertions"

func hasAssertions(o input.Object) bool {
	isConfigMap := o.APIVersion == "v1" && o.Kind == "ConfigMap"
	return input.IsAssertion(o) || (isConfigMap && strings.HasPrefix(o.Name, assertionsConfigMap))
}

func assertionName(set *eventpb.AssertionSet) string {
	return set.GetRef().GetNamespace() + "/" + set.GetRef().GetName()
}

func (s *Side) addAssertions(file string, o input.Object) error {
	sets, err := assertionsIn(file, o)
	for _, set := range sets {
		name := assertionName(set)
		encoded, _ := log.MarshalMessage(set) // the files are valid UTF-8
		put := func(s *Side) { s.assertions[name] = set }
		s.claim("Assertion "+name, place{file: file, namespace: set.Ref.Namespace, digest: sha256.Sum256(encoded), put: put})
	}
	return err
}

func assertionsIn(file string, o input.Object) (all []*eventpb.AssertionSet, _ error) {
	if input.IsAssertion(o) {
		set, err := assertion.Parse(file, o)
		if err != nil {
			return nil, err
		}
		return append(all, set), nil
	}
	for key, value := range input.Fields(gitops.At(o.Node, "data")) {
		sets, err := assertion.ReadFile(input.File{Name: fmt.Sprintf("%s, key %s", file, key.Value), Text: []byte(value.Value)})
		if err != nil {
			return nil, err
		}
		all = append(all, sets...)
	}
	return all, nil
}

// Assertions is what a change does to the assertions of both sides and of the cluster.
type Assertions struct {
	// Count is the number of those after the change.
	Count int
	// Effects has those that are not kept after it.
	Effects []assertion.Effect
	// Edited names those that the change removes or replaces.
	Edited []string
}

// CheckAssertions returns the zero value if there is none.
func (c *Change) CheckAssertions() (out Assertions, _ error) {
	stored := map[string]*eventpb.AssertionSet{}
	for a := range c.base.Assertions() {
		stored[a.Ref.String()] = a.Set
	}
	sets := overlay(stored, c.sides[0].assertions, c.sides[1].assertions)
	before, after := sets[policydiff.Old], sets[policydiff.New]
	for _, name := range slices.Sorted(maps.Keys(before)) {
		if after[name] == nil {
			out.Edited = append(out.Edited, name+" (removed)")
		} else if !proto.Equal(before[name], after[name]) {
			out.Edited = append(out.Edited, name)
		}
	}
	out.Count = len(after)
	if out.Count == 0 {
		return out, nil
	}
	var views [2]fsm.View
	for side := range views {
		var err error
		views[side], err = c.clusterOf(side, sets[side])
		if err != nil {
			return out, err
		}
	}
	out.Effects = assertion.Compare(views[policydiff.Old], views[policydiff.New], 0)
	return out, nil
}
