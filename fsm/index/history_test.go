package index_test

import (
	"slices"
	"testing"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/index"
	"github.com/varve-net/varve/internal/testkit/genhistory"
)

// An event that changed a row without a note in the journal would leave an index behind.
func TestIndexesFollowEveryKindOfEvent(t *testing.T) {
	t.Parallel()
	for seed := range uint64(4) {
		h, err := genhistory.EveryKind(seed, 600)
		if err != nil {
			t.Fatal(err)
		}
		services, policies := index.Services(func(*fsm.Service) bool { return true }), index.Policies(func(*fsm.Policy) bool { return true })
		nodes := index.Nodes(func(*fsm.Node) bool { return true })
		sameNode := func(a, b *fsm.Node) bool {
			return a.Name == b.Name && a.Revision == b.Revision && a.Encryption == b.Encryption
		}
		for _, v := range h.Views {
			present := slices.DeleteFunc(slices.Collect(v.Nodes()), func(n *fsm.Node) bool { return n.Left })
			switch {
			case !slices.Equal(services.In(v), slices.Collect(v.Services())):
				t.Fatalf("seed %d, revision %d: the services differ", seed, v.Revision())
			case !slices.Equal(policies.In(v), slices.Collect(v.Policies())):
				t.Fatalf("seed %d, revision %d: the policies differ", seed, v.Revision())
			case !slices.EqualFunc(nodes.In(v), present, sameNode):
				t.Fatalf("seed %d, revision %d: the nodes differ", seed, v.Revision())
			}
		}
	}
}
