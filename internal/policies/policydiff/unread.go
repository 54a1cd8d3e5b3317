package policydiff

import (
	"cmp"
	"slices"
	"strings"

	"github.com/varve-net/varve/policy"
)

// Unread is a part of the input that is not read and may have policies, such as a chart.
type Unread struct {
	Name string
	// Namespace is where its namespaced policies go; "" if that is not known.
	Namespace string
	// Release is the name of a chart's release, which the names and labels of its pods often have.
	Release string
}

// ownerLabels are those in which charts name their release or their application.
var ownerLabels = []string{"app.kubernetes.io/instance", "app.kubernetes.io/name", "app", "k8s-app", "release"}

// relation says why an unread part may have a policy for the pods at one end of a change. The closest comes first.
type relation int

const (
	ownsPod relation = iota
	sameNamespace
	anyNamespace
	unrelated
)

// end has the pods at one end of a change that a namespaced policy can select.
type end struct {
	// names has the names of the pods and the values of their ownerLabels, by their namespace.
	names map[string]map[string]bool
	// broad says that the end has pods of named namespaces and of all others, as "everyone" does.
	broad bool
}

// MayReverse returns the names of the parts whose namespaced policies could reverse a change for some of its connections.
// Such a policy can isolate, allow and deny at either end. The likeliest parts come first, and best says how many they are.
func (r *Result) MayReverse(c Change, parts []Unread) (names []string, best int) {
	if len(parts) == 0 {
		return nil, 0
	}
	ends := []end{r.endOf(c.From), r.endOf(c.To)}
	ranks := map[string]relation{}
	for _, part := range parts {
		for _, e := range ends {
			rank := e.relationTo(part)
			if rank == unrelated {
				continue
			}
			if e.broad { // there the part concerns few of the row's connections
				rank += unrelated
			}
			earlier, twice := ranks[part.Name]
			if !twice {
				names = append(names, part.Name)
			}
			if !twice || rank < earlier {
				ranks[part.Name] = rank
			}
		}
	}
	slices.SortStableFunc(names, func(a, b string) int { return cmp.Compare(ranks[a], ranks[b]) })
	for best < len(names) && ranks[names[best]] == ranks[names[0]] {
		best++
	}
	return names, best
}

func (r *Result) endOf(s Set) end {
	e := end{names: map[string]map[string]bool{}}
	for i := range s.All() {
		p := &r.Peers[i]
		for _, f := range p.Forms {
			if !f.isPod() || f.Remote {
				continue
			}
			if e.names[p.Namespace] == nil {
				e.names[p.Namespace] = map[string]bool{}
			}
			e.names[p.Namespace][strings.TrimPrefix(p.Name, p.Namespace+"/")] = true
			for _, key := range ownerLabels {
				if value, ok := f.Labels.Get(policy.SourceK8s, key); ok {
					e.names[p.Namespace][value] = true
				}
			}
		}
	}
	e.broad = len(e.names) > 1 && e.names[other] != nil
	return e
}

func (e end) relationTo(part Unread) relation {
	// Flux begins the name of a release with its target namespace.
	short := strings.TrimPrefix(part.Release, part.Namespace+"-")
	for namespace, names := range e.names {
		reaches := part.Namespace == "" || namespace == part.Namespace || namespace == other
		namesRelease := part.Release != "" && (names[part.Release] || names[short])
		if reaches && namesRelease {
			return ownsPod
		}
	}
	switch {
	case e.names[part.Namespace] != nil:
		return sameNamespace
	case part.Namespace == "" && len(e.names) > 0, e.names[other] != nil && !e.broad:
		return anyNamespace
	}
	return unrelated
}
