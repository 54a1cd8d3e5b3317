package dataplane

import (
	"net/netip"
	"os"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestDeprecatedOpenTeardownAndDestroy(t *testing.T) {
	t.Parallel()
	w := newNode(t, nil)
	w.start(everything("a", "b"), "a", "b")
	a, b := w.pods["a"], w.pods["b"]
	w.serve(b.ns, 80, b.ips()...)
	w.check(w.Close())
	d, err := Open(w.config)
	w.check(err)
	w.Dataplane = d
	w.apply() // needs the maps that Open has taken over
	if got := reach(a.ns, b.spec.IPv4, 80, allBack); got != allBack {
		t.Fatalf("after Open: %+v", got)
	}
	for _, p := range []*pod{a, b} {
		w.check(w.RemoveInterface(t.Context(), p.spec.HostName))
	}

	w.check(w.TeardownNode(gateways))
	bare := w.picture()
	if strings.Contains(bare, gateways.Gateway4.String()) {
		t.Errorf("the gateway is left:\n%s", bare)
	}
	spec := gateways
	spec.DNSProxy, spec.Ranges = true, []netip.Prefix{netip.MustParsePrefix("10.77.0.0/16"), netip.MustParsePrefix("fd77::/64")}
	w.check(w.SetupNode(t.Context(), spec))
	w.awaitLocal(spec.Gateway6)
	for range 2 {
		w.check(w.TeardownNode(spec))
	}
	if diff := cmp.Diff(bare, w.picture()); diff != "" {
		t.Errorf("after TeardownNode (-before +after):\n%s", diff)
	}

	w.check(w.Destroy())
	if left, err := os.ReadDir(w.config.PinDir); err == nil && len(left) > 0 {
		t.Errorf("Destroy left %v", left)
	}
}

func TestDeprecatedDestroyUnmounts(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	d, err := Open(Config{PinDir: dir, EnableIPv4: true, Netns: newNS(t, "node").Path()})
	if err != nil {
		t.Fatal(err)
	}
	mounted := onBPFFS(dir)
	if err := d.Destroy(); err != nil || !mounted || onBPFFS(dir) {
		t.Errorf("mounted before Destroy: %t, after: %t; error %v", mounted, onBPFFS(dir), err)
	}
}
