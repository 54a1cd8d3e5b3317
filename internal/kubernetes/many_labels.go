package kubernetes

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protopath"
	"google.golang.org/protobuf/reflect/protorange"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/vip"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// Kubernetes has no limit for the number of labels, but the log has one, which is low until an upgrade is finished. An
// object with more enters the log with some of them. It keeps all that a selector names, so that no policy misses it.

// spareLabels is the room for the labels that varve adds: those of ipBlocks, and that of a node that leaves.
const spareLabels = 16

// cutLabels has what the follower knows about such objects. It is zero while there are none. Only the follower's loop uses it.
type cutLabels struct {
	objects map[string]bool // by "KIND/NAME"
	named   map[string]bool // the keys that selectors name. It only grows
	limit   int
	// named has the keys of the log up to seen, where it was at the time read.
	seen fsm.Position
	read time.Time
}

// labelsOf returns the field with the labels of an event's object; nil if it has none.
func labelsOf(e *eventpb.Event) *map[string]string {
	switch p := e.GetPayload().(type) {
	case *eventpb.Event_NodeLabelled:
		return &p.NodeLabelled.Labels
	case *eventpb.Event_NamespaceSet:
		return &p.NamespaceSet.Labels
	case *eventpb.Event_WorkloadSet:
		return &p.WorkloadSet.Labels
	case *eventpb.Event_ServiceSet:
		return &p.ServiceSet.Labels
	}
	return nil
}

// tooManyLabels reports whether the log cannot take all labels of an object. w may be nil.
func tooManyLabels(view fsm.View, w *desired) bool {
	if w == nil {
		return false
	}
	labels := labelsOf(w.event)
	return labels != nil && len(*labels) > view.MaxLabels()
}

// fitLabels returns an object with as many labels as the log takes. If selectors name more than that, it returns the
// whole object, which the log then refuses.
func (f *Follower) fitLabels(view fsm.View, kind, name string, w *desired) *desired {
	if !tooManyLabels(view, w) {
		delete(f.cut.objects, kind+"/"+name)
		return w
	}
	if f.cut.objects == nil {
		f.cut = cutLabels{objects: map[string]bool{}, named: map[string]bool{}, limit: view.MaxLabels()}
		f.cut.readLog(view)
	}
	f.cut.objects[kind+"/"+name] = true

	all := *labelsOf(w.event)
	keys := f.cut.byImportance(all)
	room := view.MaxLabels() - spareLabels
	if f.cut.named[keys[room]] {
		return w
	}
	kept := make(map[string]string, room)
	for _, key := range keys[:room] {
		kept[key] = all[key]
	}
	fitted := *w
	fitted.event = proto.CloneOf(w.event)
	*labelsOf(fitted.event) = kept
	return &fitted
}

// byImportance sorts the keys of labels. Those that selectors name come first. The others follow by how many have the
// same prefix, the fewest first: programs write large groups, and varve itself reads only labels of small ones.
func (c *cutLabels) byImportance(labels map[string]string) []string {
	prefixOf := func(key string) string { return key[:strings.IndexByte(key, '/')+1] }
	groups := map[string]int{}
	for key := range labels {
		groups[prefixOf(key)]++
	}
	rank := func(key string) int {
		if c.named[key] {
			return 0
		}
		return groups[prefixOf(key)]
	}
	return slices.SortedFunc(maps.Keys(labels), func(a, b string) int { return cmp.Or(rank(a)-rank(b), strings.Compare(a, b)) })
}

// readLog adds the keys that the selectors in a View name.
func (c *cutLabels) readLog(view fsm.View) {
	changes, known := view.ChangesAfter(c.seen)
	if !known {
		changes = slices.AppendSeq(slices.Collect(view.Rows(fsm.ChangePolicy)), view.Rows(fsm.ChangeService))
	}
	for _, change := range changes {
		if p, ok := view.Policy(change.Policy()); ok && change.Kind == fsm.ChangePolicy {
			c.addKeys(p.Set)
		} else if x, ok := view.Service(change.Service()); ok && change.Kind == fsm.ChangeService {
			c.addKeys(x.Set)
		}
	}
	for _, k := range vip.Kinds() {
		for o := range view.VIPConfigs(k.Kind) {
			c.addKeys(o.Set)
		}
	}
	c.seen, c.read = view.Position(), time.Now()
}

// addKeys adds the keys that the selectors anywhere in a message name.
func (c *cutLabels) addKeys(m proto.Message) {
	_ = protorange.Range(m.ProtoReflect(), func(path protopath.Values) error { // only this function could fail
		inner, ok := path.Index(-1).Value.Interface().(protoreflect.Message)
		if !ok {
			return nil
		}
		switch x := inner.Interface().(type) {
		case *eventpb.Requirement:
			key := x.Key[strings.IndexByte(x.Key, ':')+1:] // without its source
			c.named[strings.TrimPrefix(key, policy.KeyNamespaceLabelPrefix)] = true
		case *eventpb.ServiceSet: // toServices selects pods by it
			for key := range x.Selector {
				c.named[key] = true
			}
		}
		return nil
	})
}

// relabelCut must be called before some changes are appended. It gives the objects with too many labels those that the
// changes name, and all their labels once the limit is higher. After an error the changes must not be appended.
func (f *Follower) relabelCut(ctx context.Context, changes []change, sources []*source, epoch uint64) error {
	if len(f.cut.objects) == 0 {
		f.cut = cutLabels{}
		return nil
	}
	view := f.Log.View()
	known := len(f.cut.named)
	if time.Since(f.cut.read) >= selectedFor { // for policies that were applied with varve itself
		f.cut.readLog(view)
	}
	for _, c := range changes {
		f.cut.addKeys(c.Event)
	}
	if len(f.cut.named) == known && f.cut.limit == view.MaxLabels() {
		return nil
	}
	f.findSelected(sourceNamed(sources, podsName))
	var relabelled []change
	for _, key := range slices.Sorted(maps.Keys(f.cut.objects)) {
		kind, name, _ := strings.Cut(key, "/")
		s := sourceNamed(sources, kind)
		w := s.wanted(name)
		if !tooManyLabels(view, w) {
			delete(f.cut.objects, key)
		}
		if e := s.change(view, name, w); labelsOf(e) != nil {
			relabelled = append(relabelled, change{Event: e, source: s, name: name, want: w})
		}
		s.markDirty([]string{name})
	}
	f.cut.limit = view.MaxLabels()
	for some := range slices.Chunk(f.admitted(relabelled), batch) {
		if err := f.append(ctx, some, epoch); err != nil {
			f.cut.limit = 0 // so that the next call tries again
			for _, c := range changes {
				c.requeue()
			}
			return err
		}
	}
	return nil
}

// labelFindings returns a finding if an object has more labels than the log takes.
func labelFindings(view fsm.View, kind, name string, w *desired) []finding {
	if !tooManyLabels(view, w) {
		return nil
	}
	if _, joined := view.Node(name); kind == nodesName && !joined {
		return nil
	}
	text := fmt.Sprintf("it has over %d labels, so varve leaves out some that no selector names; ", view.MaxLabels())
	if !view.Corrected(fsm.CorrectionManyLabels) {
		text += "upgrade all nodes, and run `varve cluster upgrade finish`"
		return []finding{{problemWaiting, referenceTo(kind, name, w), text}}
	}
	return []finding{{problemRefused, referenceTo(kind, name, w), text + "remove labels"}}
}
