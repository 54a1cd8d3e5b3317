package dataplane

import (
	"context"
	"errors"
	"testing"

	"pgregory.net/rapid"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/projections"
)

// differences compares the node's maps with tables.
func (w *testNode) differences(want *projections.Tables) ([]datapath.Difference, error) {
	_, differences, err := w.Verify(w.t.Context(), func(mark func(*projections.Tables)) error {
		mark(want)
		return nil
	})
	return differences, err
}

// interruptedMap calls a function after it has been read.
type interruptedMap[K, V comparable] struct {
	Map[K, V]
	afterRead func()
}

func (m interruptedMap[K, V]) Rows(ctx context.Context) (map[K]V, error) {
	defer m.afterRead()
	return m.Map.Rows(ctx)
}

// Changes come between the reads of two maps, before the marked moment, and after it.
func TestASnapshotOfTheMapsIsExactDuringChanges(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		kernel := NewMemoryMaps(1 << 16)
		afterRead := func() {}
		m := kernel
		m.Endpoints = interruptedMap[abi.EndpointKey, abi.EndpointValue]{m.Endpoints, func() { afterRead() }}
		snapshots := newSnapshotter(m)
		syncer := NewSyncer(snapshots.live)
		mod := drawModel(t)
		inForce, bind := mod.build()
		if _, err := syncer.Sync(t.Context(), inForce, projections.Delta{}, bind); err != nil {
			t.Fatal(err)
		}
		change := func() {
			old := inForce
			mod = mod.step(t)
			inForce, bind = mod.build()
			if _, err := syncer.Sync(t.Context(), inForce, deltaOf(old, inForce), bind); err != nil {
				t.Fatal(err)
			}
		}
		foreign := rapid.IntRange(0, 1).Draw(t, "foreign rows")
		if _, err := kernel.Classes.Put([]abi.ClassKey{{Scope: 1, Peer: 2}}[:foreign], make([]abi.ClassValue, foreign)); err != nil {
			t.Fatal(err)
		}

		afterRead = func() {
			afterRead = func() {}
			change()
		}
		var marked *projections.Tables
		var markedBind map[uint32]int
		var differences []datapath.Difference
		err := snapshots.snapshot(t.Context(), func(mark func()) error {
			change()
			marked, markedBind = inForce, bind
			mark()
			change()
			return nil
		}, func(copies Maps) (err error) {
			differences, err = Verify(t.Context(), copies, marked, markedBind)
			return err
		})
		if err != nil || len(differences) != foreign {
			t.Fatalf("%v, %v; want %d differences", differences, err, foreign)
		}
	})
}

func TestASnapshotThatWaitsForAnotherEndsWithItsCaller(t *testing.T) {
	snapshots := newSnapshotter(NewMemoryMaps(1))
	ctx, cancel := context.WithCancel(t.Context())
	err := snapshots.snapshot(t.Context(), func(func()) error {
		cancel()
		return snapshots.snapshot(ctx, nil, nil)
	}, nil)
	if !errors.Is(err, context.Canceled) {
		t.Errorf("%v, want that the second snapshot is canceled", err)
	}
}
