package dataplane

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// newHost returns a node with the interface early, before varve has set it up.
func newHost(t *testing.T) *world {
	t.Helper()
	w := &world{t: t, config: Config{HostRecord: filepath.Join(t.TempDir(), "host.json")}}
	w.boot()
	return w
}

// boot gives the node a new network namespace, and keeps its files.
func (w *world) boot() {
	w.node = newNS(w.t, "node")
	w.set("ipv4/ip_forward=1 ipv4/ip_forward=0") // a namespace copies these from the machine
	w.addBridges("early")
}

func (w *world) addBridges(names ...string) {
	w.t.Helper()
	for _, name := range names {
		_, err := w.node.Output(w.t.Context(), "ip", "link", "add", name, "type", "bridge")
		w.check(err)
	}
}

// startAgent sets up the node like an agent that starts.
func (w *world) startAgent() NodeSpec {
	w.t.Helper()
	node, err := openNamespace(w.node.Path())
	w.check(err)
	w.t.Cleanup(func() { w.check(node.close()) })
	w.Dataplane = &Dataplane{config: w.config, node: node}
	spec := gateways
	spec.HostPrefix = "vv"
	w.check(w.restoreNode(w.t.Context(), spec))
	return spec
}

func (w *world) cleanUp() {
	w.t.Helper()
	record, err := readRecord(w.config.HostRecord)
	w.check(err)
	left, err := leftSysctls(w.Dataplane.node, w.config, "vv", record)
	w.check(err)
	for _, l := range left {
		w.check(l.Remove())
	}
}

// eachSetting calls fn for each FILE=VALUE. NAME=VALUE means accept_ra of that interface.
func (w *world) eachSetting(list string, fn func(sysctl) error) {
	w.t.Helper()
	for setting := range strings.FieldsSeq(list) {
		file, value, _ := strings.Cut(setting, "=")
		if !strings.Contains(file, "/") {
			file = acceptRA(file)
		}
		w.check(w.node.Do(func() error { return fn(sysctl{file, value}) }))
	}
}

func (w *world) set(list string) { w.t.Helper(); w.eachSetting(list, sysctl.set) }

func (w *world) has(when, list string) {
	w.t.Helper()
	w.eachSetting(list, func(s sysctl) error {
		if got := readSysctl(s.file); got != s.value {
			w.t.Errorf("%s: %s is %s, want %s", when, s.file, got, s.value)
		}
		return nil
	})
}

func TestAdvertisementsAsWithoutVarve(t *testing.T) {
	t.Parallel()
	const router = "ipv6/conf/early/forwarding=1 ipv4/conf/early/forwarding=1 ipv4/conf/all/accept_redirects=0"
	for name, c := range map[string]struct{ before, running, after string }{
		"plain host":             {"", "early=2 late.7=2", "early=1 late.7=1 default=1 ipv6/conf/all/forwarding=0 ipv4/conf/all/accept_redirects=1"},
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
	w.check(w.Dataplane.node.setSysctls(ipv6Sysctls(w.Dataplane.node, "vv1", false, true)))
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
	record, err := json.Marshal(hostRecord{Sysctls: []oldSysctl{{File: acceptRA("early"), Was: "1", Set: "2"}, {File: forwarding6, Was: "0", Set: "1"}}})
	for _, want := range []string{"2", "1"} { // 1: the host has booted, and forwards by itself
		w := newHost(t)
		w.check(err)
		w.check(os.WriteFile(w.config.HostRecord, record, 0o600))
		w.set("early=" + want + " " + forwarding6 + "=1")
		w.addBridges("late", "vv1")
		w.startAgent()
		w.has("after the upgrade", "vv1=1 late="+want+" default="+want)
		w.cleanUp()
		w.has("after the cleanup", "early=1 late=1 default=1")
	}
}
