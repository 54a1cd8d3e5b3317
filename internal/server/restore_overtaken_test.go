package server

import (
	"fmt"
	"sync/atomic"
	"testing"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log/eventpb"
)

// The plan of a restore is older than its event. A change in between must not survive it.
func TestARestoreUndoesWhatOvertookIt(t *testing.T) {
	var meanwhile atomic.Pointer[func()]
	k := newKit(t, func(c *Config) {
		c.Admit = func(fsm.View, *eventpb.Event) error { // the rehearsal calls it
			if change := meanwhile.Swap(nil); change != nil {
				(*change)()
			}
			return nil
		}
	})
	set := func(name, label string) {
		e := &eventpb.Event{Payload: &eventpb.Event_NamespaceSet{
			NamespaceSet: &eventpb.NamespaceSet{Name: name, Labels: map[string]string{"access": label}},
		}}
		if _, err := k.Log.Append(t.Context(), connect.NewRequest(&varvev1.AppendRequest{Events: []*eventpb.Event{e}})); err != nil {
			t.Error(err)
		}
	}
	set("shop", "closed")
	want := k.log.View()
	set("junk", "closed")
	meanwhile.Store(new(func() { set("shop", "open"); set("late", "open") }))
	r, err := k.Snapshots.RestoreAt(t.Context(), connect.NewRequest(&varvev1.RestoreAtRequest{At: fmt.Sprint(want.Revision())}))
	if err != nil {
		t.Fatal(err)
	}
	now := k.log.View()
	_, late := now.Namespace("late")
	if shop, _ := now.Namespace("shop"); late || shop.Labels["access"] != "closed" || len(r.Msg.Streams) != 3 {
		t.Errorf("late exists: %t; shop has %v; the answer: %v", late, shop.Labels, r.Msg)
	}
}
