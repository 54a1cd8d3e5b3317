package gitops

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/varve-net/varve/internal/x/phrase"
)

// supersedes reports whether the folder's objects leave a set: the shared one, or that of a part of the folder.
func (p *ApplyPlan) supersedes(set string) bool {
	return p.options.IsSource && (set == p.options.Shared || strings.HasPrefix(set, p.options.Set+"/"))
}

// checkFormerSets refuses a prune if the folder seems to have been applied under another name, whose set has objects that
// the folder lacks. Only the caller knows whether these were removed from this folder, or belong to another one.
func (p *ApplyPlan) checkFormerSets(setExists bool) error {
	shared, lacking := map[string]int{}, map[string][]string{}
	for o := range p.have.Objects() {
		for _, set := range o.Sets {
			switch {
			case slices.Contains(o.Sets, p.options.Set):
			case p.folder.Objects[o.Stream] == nil:
				lacking[set] = append(lacking[set], o.Stream)
			case o.GetNamespace() == nil: // unrelated folders often have the same Namespace
				shared[set]++
			}
		}
	}
	for _, set := range slices.Sorted(maps.Keys(lacking)) {
		wasShared := set == p.options.Shared && shared[set] > 0
		wasRenamed := !setExists && 2*shared[set] > len(p.folder.Objects)
		if wasShared || wasRenamed {
			return fmt.Errorf("these files were applied to the set %s before, which also has %s. "+
				"If no other folder uses that set, give --set %[1]s, and --prune deletes these objects. "+
				"To keep them, give --take-over once", set, phrase.List(lacking[set], maxNamed))
		}
	}
	return nil
}

// maxNamed is how many objects an error names.
const maxNamed = 5
