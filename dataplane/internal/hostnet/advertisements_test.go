package hostnet

import (
	"encoding/json"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/varve-net/varve/dataplane/internal/kernel"
	"github.com/varve-net/varve/dataplane/internal/netspace"
	"github.com/varve-net/varve/dataplane/netfilter"
	"github.com/varve-net/varve/internal/testkit/testleak"
	"github.com/varve-net/varve/internal/testkit/testns"
)

// machine is a network namespace with the files of an agent.
type machine struct {
	*Host
	t      *testing.T
	ns     *testns.NS
	record string
}

func (w *machine) check(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

func TestMain(m *testing.M) { os.Exit(testleak.Tests{M: m}.Run()) }

// newHost returns a node with the interface early, before varve has set it up.
func newHost(t *testing.T) *machine {
	t.Helper()
	w := &machine{t: t, record: filepath.Join(t.TempDir(), "host.json")}
	w.boot()
	return w
}

// boot gives the node a new network namespace, and keeps its files.
func (w *machine) boot() {
	ns, err := testns.New("node")
	w.check(err)
	w.t.Cleanup(func() { w.check(ns.Close()) })
	w.ns = ns
	w.set("ipv4/ip_forward=1 ipv4/ip_forward=0") // a namespace copies these from the machine
	w.addBridges("early")
}

func (w *machine) addBridges(names ...string) {
	w.t.Helper()
	for _, name := range names {
		_, err := w.ns.Output(w.t.Context(), "ip", "link", "add", name, "type", "bridge")
		w.check(err)
	}
}

// startAgent sets up the node like an agent that starts.
func (w *machine) startAgent() Spec {
	w.t.Helper()
	node, err := netspace.Open(w.ns.Path())
	w.check(err)
	w.t.Cleanup(func() { w.check(node.Close()) })
	w.Host = New(&kernel.Node{Namespace: node, HostRecord: w.record}, Config{})
	spec := Spec{Gateway4: netip.MustParseAddr("10.77.0.1"), Gateway6: netip.MustParseAddr("fd77::1"), HostPrefix: "vv"}
	w.check(w.restoreNode(w.t.Context(), spec))
	return spec
}

func (w *machine) cleanUp() {
	w.t.Helper()
	record, err := ReadRecord(w.record)
	w.check(err)
	left, err := LeftSysctls(w.node.Namespace, netfilter.Config{Table: "varve", Interfaces: "vv"}, record)
	w.check(err)
	for _, l := range left {
		w.check(l.Remove())
	}
}

// eachSetting calls fn for each FILE=VALUE. NAME=VALUE means accept_ra of that interface.
func (w *machine) eachSetting(list string, fn func(netspace.Sysctl) error) {
	w.t.Helper()
	for setting := range strings.FieldsSeq(list) {
		file, value, _ := strings.Cut(setting, "=")
		if !strings.Contains(file, "/") {
			file = acceptRA(file)
		}
		w.check(w.ns.Do(func() error { return fn(netspace.Want(file, value)) }))
	}
}

func (w *machine) set(list string) { w.t.Helper(); w.eachSetting(list, netspace.Sysctl.Set) }

func (w *machine) has(when, list string) {
	w.t.Helper()
	w.eachSetting(list, func(s netspace.Sysctl) error {
		if got := netspace.ReadSysctl(s.File); got != s.Value {
			w.t.Errorf("%s: %s is %s, want %s", when, s.File, got, s.Value)
		}
		return nil
	})
}

func TestAdvertisementsAsWithoutVarve(t *testing.T) {
	t.Parallel()
	const router = "ipv6/conf/early/forwarding=1 ipv4/conf/early/forwarding=1 ipv4/conf/all/accept_redirects=0"
	for name, c := range map[string]struct{ before, running, after string }{
		"plain host": {
			"", "early=2 late.7=2", "early=1 late.7=1 default=1 ipv6/conf/all/forwarding=0 ipv4/conf/all/accept_redirects=1",
		},
		"the host forwards":      {forwarding6 + "=1", "early=1 late.7=1", "early=1 late.7=1 ipv6/conf/all/forwarding=1"},
		"an interface forwards":  {router, "early=1 late.7=2", "early=1 late.7=1 " + router},
		"an interface refuses":   {"early=0", "early=0 late.7=2", "early=0 late.7=1"},
		"new interfaces refuse":  {"default=0", "early=2 late.7=0", "early=1 late.7=0 default=0"},
		"an interface accepts":   {"early=2", "early=2 late.7=2", "early=2 late.7=1"},
		"new interfaces accept":  {"default=2", "early=2 late.7=2", "early=1 late.7=2 default=2"},
		"new interfaces forward": {"ipv6/conf/default/forwarding=1", "early=2 late.7=1", "early=1 late.7=1 ipv6/conf/default/forwarding=1"},
	} {
		t.Run(name, func(t *testing.T) {
			w := newHost(t)
			w.set(c.before)
			w.startAgent()
			w.addBridges("late.7")
			w.has("at first", c.running)
			w.startAgent()
			w.has("after a restart", c.running)
			w.cleanUp()
			w.has("after the cleanup", c.after)
		})
	}
}

func TestAdvertisementsAfterChangesByOthers(t *testing.T) {
	t.Parallel()
	w := newHost(t)
	spec := w.startAgent()
	w.addBridges("on", "off", "vv1")
	w.check(w.node.SetSysctls(w.node.IPv6Sysctls("vv1", false, true)))
	w.set("on=1 off=0")
	w.check(w.keepAdvertisements(spec))
	w.has("after a check", "on=2 off=0 vv1=0")

	w.boot()
	w.set(forwarding6 + "=1")
	w.startAgent()
	w.has("the host forwards since its reboot", "early=1 default=1")
}

func TestAdvertisementsAfterAnUpgrade(t *testing.T) {
	t.Parallel()
	record, err := json.Marshal(Record{
		Sysctls: []oldSysctl{{File: acceptRA("early"), Was: "1", Set: "2"}, {File: forwarding6, Was: "0", Set: "1"}},
	})
	for _, want := range []string{"2", "1"} { // 1: the host has booted, and forwards by itself
		w := newHost(t)
		w.check(err)
		w.check(os.WriteFile(w.record, record, 0o600))
		w.set("early=" + want + " " + forwarding6 + "=1")
		w.addBridges("late", "vv1")
		w.startAgent()
		w.has("after the upgrade", "vv1=1 late="+want+" default="+want)
		w.cleanUp()
		w.has("after the cleanup", "early=1 late=1 default=1")
	}
}
