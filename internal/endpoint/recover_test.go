package endpoint

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/varve-net/varve/bpf/datapath"
)

// reusedLinks has one interface that leads to another container.
type reusedLinks struct {
	*links
	reused string
}

func (l reusedLinks) LeadsElsewhere(_ context.Context, b datapath.Bound) (bool, error) {
	return b.HostName == l.reused, nil
}

// Both containers have lost the path of their network namespace. One still runs, and the other has a successor.
func TestAnEndpointDoesNotTakeTheInterfaceOfItsSuccessor(t *testing.T) {
	n, path := newNode(t), filepath.Join(t.TempDir(), "netns")
	if err := os.Symlink(ownNetns, path); err != nil {
		t.Fatal(err)
	}
	running, replaced := request("running"), request("replaced")
	running.Netns, replaced.Netns, replaced.ContainerInterface = path, path, "eth1"
	n.add(t, running)
	ep, _ := n.add(t, replaced)
	if err := os.Remove(path); err != nil {
		t.Fatal(err)
	}
	n.restart()
	n.eps.Links = reusedLinks{n.links, ep.HostInterface}
	if err := n.eps.Adopt(t.Context()); err != nil {
		t.Fatal(err)
	}
	for _, e := range n.eps.Local() {
		_, bound := n.eps.InterfaceOf(e)
		if state := n.eps.State(e.Ref); bound != (e.Ref != ep.Ref) || bound == strings.HasPrefix(state, "no interface") {
			t.Errorf("%s: has an interface: %t; state %q", e.Ref, bound, state)
		}
	}
}
