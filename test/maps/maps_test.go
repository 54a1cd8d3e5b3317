// Package maps_test adds two BPF maps like a contributor (CONTRIBUTING.md, "Adding a BPF map"), and checks
// that the dataplane handles them correctly.
package maps_test

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"testing"

	"github.com/cilium/ebpf"

	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/dataplane"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/projections"
)

// Rows of doors refer to rows of rooms. A door may exist only while its room exists.
var (
	rooms = add("rooms", 0)
	doors = add("doors", 1)
)

// add adds a map with a row for each other node: from its name to the revision at which it joined.
func add(name string, order int) *projections.PlainMap {
	return projections.AddMap(projections.Plain[[4]byte, uint64]{
		Name: name, Title: "A row for each node", Order: order, Follows: []fsm.ChangeKind{fsm.ChangeNode},
		Each: func(v fsm.View, node string, c fsm.Change) []projections.Row[[4]byte, uint64] {
			n, ok := v.Node(c.Name())
			if !ok || n.Left || n.Name == node {
				return nil
			}
			row := projections.Row[[4]byte, uint64]{Value: uint64(n.Revision), Cause: projections.Cause{Events: []log.Revision{n.Revision}}}
			copy(row.Key[:], n.Name)
			return []projections.Row[[4]byte, uint64]{row}
		},
		Key:   []projections.Column[[4]byte]{{Name: "node", Text: func(_ fsm.View, k [4]byte) string { return string(k[:]) }}},
		Value: []projections.Column[uint64]{{Name: "revision", Text: func(_ fsm.View, r uint64) string { return fmt.Sprint(r) }}},
	})
}

// place is the index of a map in dataplane.Maps.Plain.
func place(m *projections.PlainMap) int { return slices.Index(projections.PlainMaps(), m) }

type cluster struct {
	t     *testing.T
	state *fsm.State
}

func (c cluster) apply(e *eventpb.Event, node string) {
	c.t.Helper()
	e.Actor, e.Origin = &eventpb.Actor{Role: eventpb.Role_ROLE_NODE, Name: node}, &eventpb.Origin{Cluster: "default", Node: node}
	var err error
	if e.Stream, err = log.StreamOf(e); err != nil {
		c.t.Fatal(err)
	}
	b, err := log.Marshal(e)
	if err != nil {
		c.t.Fatal(err)
	}
	if _, r, err := c.state.Apply(b); err != nil || r.Outcome != log.OutcomeApplied {
		c.t.Fatal(r, err)
	}
}

func (c cluster) join(node string, last byte) {
	c.apply(&eventpb.Event{Payload: &eventpb.Event_NodeJoined{NodeJoined: &eventpb.NodeJoined{Name: node, Addresses: [][]byte{{10, 0, 0, last}}}}}, node)
}

func (c cluster) leave(node string) {
	c.apply(&eventpb.Event{Payload: &eventpb.Event_NodeLeft{NodeLeft: &eventpb.NodeLeft{Name: node}}}, node)
}

// TestOrder checks the maps after each single write.
func TestOrder(t *testing.T) {
	c := cluster{t, fsm.New("default")}
	c.join("self", 1)
	m := dataplane.NewMemoryMaps(100)
	writes := 0
	for _, p := range m.Plain {
		p.(*dataplane.MemoryMap[string, string]).Changed = func() error {
			writes++
			room, door := rows(t, m.Plain[place(rooms)]), rows(t, m.Plain[place(doors)])
			for k := range door {
				if _, ok := room[k]; !ok {
					t.Errorf("write %d: the door %q leads nowhere", writes, k)
				}
			}
			return nil
		}
	}
	p, s := projections.New("self"), dataplane.NewSyncer(m)
	sync := func(names ...string) {
		t.Helper()
		tables, delta, err := p.Update(c.state.View())
		if err != nil {
			t.Fatal(err)
		}
		if _, err := s.Sync(t.Context(), tables, delta, nil); err != nil {
			t.Fatal(err)
		}
		for _, want := range []*projections.PlainMap{rooms, doors} {
			if have := rows(t, m.Plain[place(want)]); len(have) != len(names) || want.In(tables).Len() != len(names) {
				t.Errorf("%s has %q, want those of %v", want.Name(), have, names)
			}
		}
		kernel, err := dataplane.ReadTables(t.Context(), m)
		if err != nil || kernel.Digest() != tables.Digest() {
			t.Errorf("the maps have digest %s, want %s: %v", kernel.Digest(), tables.Digest(), err)
		}
	}
	sync()
	c.join("a", 2)
	c.join("b", 3)
	sync("a", "b")
	c.leave("a")
	c.join("c", 4)
	sync("b", "c")
	if writes != 8 {
		t.Errorf("%d writes, want one for each row that came or went: 8", writes)
	}
	// Somebody else deletes a room, and the next check must find that.
	for k := range rows(t, m.Plain[place(rooms)]) {
		m.Plain[place(doors)].Delete([]string{k})
		m.Plain[place(rooms)].Delete([]string{k})
		break
	}
	tables, _, _ := p.Update(c.state.View())
	ds, err := dataplane.Verify(t.Context(), m, tables, nil)
	if err != nil || len(ds) != 2 || ds[0].Map != "doors" || ds[0].Kind != datapath.Missing {
		t.Errorf("differences %v, %v", ds, err)
	}
	s.Forget()
	sync("b", "c")
}

// TestNoRoom checks that nothing is written if a map is too small, and that the error says so.
func TestNoRoom(t *testing.T) {
	c := cluster{t, fsm.New("default")}
	c.join("self", 1)
	for i := range byte(5) {
		c.join(string('a'+rune(i)), 2+i)
	}
	tables, err := projections.Build(c.state.View(), "self")
	if err != nil {
		t.Fatal(err)
	}
	if need := tables.Need()["rooms"]; need != 5 {
		t.Errorf("rooms need %d rows, want 5", need)
	}
	m := dataplane.NewMemoryMaps(100)
	m.Plain[place(rooms)] = dataplane.NewMemoryMap[string, string]("rooms", 4)
	_, err = dataplane.NewSyncer(m).Sync(t.Context(), tables, projections.Delta{}, nil)
	var full *datapath.FullError
	if !errors.As(err, &full) || full.Map != "rooms" || full.Need != 5 {
		t.Errorf("error %v", err)
	}
	if have := rows(t, m.Plain[place(rooms)]); len(have) != 0 {
		t.Errorf("%d rows were written", len(have))
	}
}

// TestKernel writes and reads a hash and a trie in the kernel, in several batches.
func TestKernel(t *testing.T) {
	for _, spec := range []*ebpf.MapSpec{
		{Type: ebpf.Hash, KeySize: 8, ValueSize: 12, MaxEntries: 10_000},
		{Type: ebpf.LPMTrie, KeySize: 8, ValueSize: 12, MaxEntries: 10_000, Flags: 1}, // BPF_F_NO_PREALLOC
	} {
		t.Run(spec.Type.String(), func(t *testing.T) {
			kernel, err := ebpf.NewMap(spec)
			if err != nil {
				t.Fatal(err)
			}
			defer kernel.Close()
			m := dataplane.NewBytesMap("mine", kernel)
			want := map[string]string{}
			var keys, values []string
			for i := range 10_000 {
				k, v := fmt.Sprintf("\x20\x00\x00\x00%04x", i), fmt.Sprintf("value %06d", i) // a trie's key begins with the prefix length
				want[k], keys, values = v, append(keys, k), append(values, v)
			}
			if n, err := m.Put(keys, values); n != len(keys) || err != nil {
				t.Fatal(n, err)
			}
			if _, err := m.Put([]string{"\x20\x00\x00\x00more"}, values[:1]); !errors.Is(err, datapath.ErrMapFull) {
				t.Errorf("a full map says %v", err)
			}
			if have := rows(t, m); !maps.Equal(have, want) {
				t.Errorf("%d rows, want %d", len(have), len(want))
			}
			if err := m.Delete(append(keys[5000:], keys[5000])); err != nil {
				t.Fatal(err)
			}
			if have := rows(t, m); len(have) != 5000 {
				t.Errorf("%d rows, want 5000", len(have))
			}
		})
	}
}

func rows(t *testing.T, m dataplane.Map[string, string]) map[string]string {
	t.Helper()
	out, err := m.Rows(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return out
}
