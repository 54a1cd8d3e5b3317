package dataplane

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/dataplane/internal/iface"
)

func TestConnectedNamespacesAreLeftAlone(t *testing.T) {
	t.Parallel()
	w := newNode(t, nil)
	ctx := context.Background()
	w.start(nil, "a")
	routes := func() string {
		var all strings.Builder
		for _, family := range []string{"-4", "-6"} {
			out, err := w.pods["a"].ns.Output(ctx, "ip", family, "route", "show")
			w.check(err)
			all.WriteString(out)
		}
		return all.String()
	}
	before := routes()
	for name, tt := range map[string]struct{ netns, says string }{
		"the node's own":      {w.node.Path(), "that of the node"},
		"another endpoint's":  {w.pods["a"].ns.Path(), "default route through eth0"},
		"by another path too": {"/proc/thread-self/root" + w.pods["a"].ns.Path(), "default route through eth0"},
	} {
		spec := w.spec("second").spec
		spec.NetnsPath, spec.ContainerName = tt.netns, "eth1"
		if _, err := w.EnsureInterface(ctx, spec); !errors.Is(err, iface.ErrNotContainer) || !strings.Contains(err.Error(), tt.says) {
			t.Errorf("EnsureInterface in %s: %v, want iface.ErrNotContainer that says %q", name, err, tt.says)
		}
		if _, err := w.AdoptInterface(ctx, spec.HostName); !errors.Is(err, datapath.ErrNoInterface) {
			t.Errorf("EnsureInterface in %s left an interface: %v", name, err)
		}
	}
	if after := routes(); after != before {
		t.Errorf("routes were\n%sand are\n%s", before, after)
	}
}

// Two interfaces may be created at the same time, but only one of them may take the default
// route.
func TestActivateKeepsAnothersDefaultRoute(t *testing.T) {
	t.Parallel()
	w := newNode(t, nil)
	ctx := context.Background()
	w.add("a")
	spec := w.spec("second").spec
	spec.NetnsPath, spec.ContainerName = w.pods["a"].ns.Path(), "eth1"
	_, err := w.EnsureInterface(ctx, spec)
	w.check(err)
	w.check(w.ActivateInterface(ctx, w.pods["a"].spec))
	if err := w.ActivateInterface(ctx, spec); !errors.Is(err, iface.ErrNotContainer) {
		t.Errorf("ActivateInterface: %v, want iface.ErrNotContainer", err)
	}
	out, err := w.pods["a"].ns.Output(ctx, "ip", "route", "show", "default")
	w.check(err)
	if !strings.Contains(out, "dev eth0") {
		t.Errorf("default route is %q, want it through eth0", out)
	}
}
