package fsm

import (
	"bytes"
	"flag"
	"fmt"
	"os"
	"slices"
	"testing"

	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

const goldenDir = "testdata/golden/"

// goldenLogs are in testdata. Each has the events of the previous one and some more. To add
// one, add its name here, write its events in laterEvents, and run the tests with -update.
var goldenLogs = []string{"v1", "v2", "v3", "v4", "v5", "v6", "v7", "v8", "v9", "v10"}

var updateGolden = flag.Bool("update", false, "write the last golden log again; only for one that no release has")

// laterEvents returns the events that v10 has and v9 has not: about other clusters, added
// ranges, policies for nodes, groups, adopted endpoints, encryption, exported services and
// groups of ranges.
func laterEvents(v View) []*eventpb.Event {
	var node string
	for n := range v.Nodes() {
		if !n.Left {
			node = n.Name
		}
	}
	gone := west()
	gone.Nodes[0].EndpointCidrs, gone.Endpoints, gone.Backends = []string{"10.7.0.0/24"}, nil, nil
	gone.Nodes[0].TunnelAddresses = [][]byte{ip("192.0.2.77")}
	reported := west()
	reported.Nodes[0].TunnelAddresses = [][]byte{ip("192.0.2.78")}
	reported.Nodes[0].Encryption = &eventpb.Encryption{Keys: []*eventpb.EncryptionKey{encryptionKey(3, 9)}, Ready: 7, Since: 5}
	reported.Exports = []*eventpb.ServiceExport{exported("web", 2, &eventpb.ServicePort{Protocol: 6, Port: 80})}
	known := connectTo("west", "10.8.0.0/16")
	known.GetClusterConnected().Namespaces = []string{"default", "shop"}
	edge, closed := join("edge", nil), setPolicy(&eventpb.PolicyRef{Kind: policy.KindCiliumClusterwideNetworkPolicy, Name: "edge"}, "gate")
	edge.GetNodeJoined().Labels, edge.GetNodeJoined().Native = labels("app", "gate"), true
	closed.GetPolicySet().Specs[0].SelectsNodes = true
	return []*eventpb.Event{
		known, clusterChanged("west", reported), silent("west", true), exports("web", 3), exports("gone", 4), unexports("gone"),
		connectTo("north", "10.7.0.0/16"), clusterChanged("north", gone), disconnect("north"),
		addRange(node, "", false), addRange(node, "172.30.0.0/24", true),
		edge, closed,
		machines("sg-1", "", "192.0.2.79", ""), machines("sg-1", "throttled", "", ""), machines("sg-2", "", "", ""), forget("sg-2"),
		create(node, "default", "adopted", 1, "172.17.0.2", nil, with(func(c *eventpb.EndpointCreated) { c.Adopted = true })),
		create(node, "default", "slow", 1, "", nil, with(func(c *eventpb.EndpointCreated) { c.IngressBandwidth, c.EgressBandwidth = 1e7, 1e6 })),
		encrypted(node, 1, encryptionKey(3, 1)), rotate(false), encrypted(node, 3, encryptionKey(3, 1), encryptionKey(4, 2)),
		setRangesPolicy("ranges", ""), setRanges("reefs", "low", "198.51.100.0/24", "2001:db8::/32"),
	}
}

// Old logs and snapshots must always give the same state. If this test needs other files,
// the change breaks every existing log.
func TestGoldenReplay(t *testing.T) {
	if *updateGolden {
		updateLast(t)
	}
	var before [][]byte
	for _, name := range goldenLogs {
		events, _, err := log.DecodeBatch(read(t, goldenDir+name+".batch"))
		if err != nil {
			t.Fatal(err)
		}
		if len(events) <= len(before) || !slices.EqualFunc(events[:len(before)], before, bytes.Equal) {
			t.Errorf("%s: does not begin with the events of the previous log", name)
		}
		before = events
		s := New(testCluster)
		for _, e := range events {
			if _, _, err := s.Apply(e); err != nil {
				t.Fatal(err)
			}
		}
		want := read(t, goldenDir+name+".txt")
		if got := summary(s.View()); !bytes.Equal(got, want) {
			t.Errorf("%s: replayed:\n%swant:\n%s", name, got, want)
		}
		restored := restore(t, read(t, goldenDir+name+".snapshot"))
		if got := summary(restored.View()); !bytes.Equal(got, want) {
			t.Errorf("%s: restored:\n%swant:\n%s", name, got, want)
		}
		sameViews(t, name+" restored", restored.View(), s.View())
	}
}

// updateLast writes the last golden log: the previous one and laterEvents.
func updateLast(t *testing.T) {
	t.Helper()
	events, _, err := log.DecodeBatch(read(t, goldenDir+goldenLogs[len(goldenLogs)-2]+".batch"))
	if err != nil {
		t.Fatal(err)
	}
	f := newFold(t)
	for _, e := range events {
		if _, _, err := f.Apply(e); err != nil {
			t.Fatal(err)
		}
	}
	for _, e := range laterEvents(f.View()) {
		f.do(e)
	}
	for _, r := range f.records {
		events = append(events, r.Event)
	}
	last := goldenDir + goldenLogs[len(goldenLogs)-1]
	write(t, last+".batch", log.EncodeBatch(events))
	write(t, last+".snapshot", snapshot(t, f.View()))
	write(t, last+".txt", summary(f.View()))
}

func summary(v View) []byte {
	return fmt.Appendf(nil, "revision %d\nchain %s\ndigest %s\n", v.Revision(), v.Chain(), v.Digest())
}

func read(t *testing.T, name string) []byte {
	t.Helper()
	b, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func write(t *testing.T, name string, b []byte) {
	t.Helper()
	if err := os.WriteFile(name, b, 0o644); err != nil {
		t.Fatal(err)
	}
}
