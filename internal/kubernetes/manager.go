package kubernetes

import (
	"encoding/json"
	"hash/maphash"
	"maps"
	"slices"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"github.com/varve-net/varve/log/eventpb"
)

// The API server keeps an entry in managedFields for each field manager. A write that adds or changes a field gives it
// to the writer's entry, and sets that entry's time, in whole seconds. A server-side apply sets the time, too.
// Any other write that only removes fields leaves no sign of the writer: their owners just lose them.

// trace is what the follower keeps of a version of an object, to find out who writes the next one.
type trace struct {
	times  map[uint64]int64 // of the entries of managedFields, by entryKey
	values map[uint64]value // by the hash of their paths
}

// value sums up a scalar or a list. The order of items does not count, since nobody owns it.
type value struct {
	hash    uint64
	scalars int
}

var traceSeed = maphash.MakeSeed()

func traceOf(o metav1.Object) trace {
	t := trace{times: map[uint64]int64{}, values: map[uint64]value{}}
	for _, m := range o.GetManagedFields() {
		t.times[entryKey(m)] = secondOf(m)
	}
	eachValue(o, func(path []string, v any) { t.values[pathKey(path)] = valueOf(v) })
	return t
}

func entryKey(m metav1.ManagedFieldsEntry) uint64 {
	if m.Operation == metav1.ManagedFieldsOperationApply {
		m.APIVersion = "" // a manager has one such entry for all versions
	}
	return pathKey([]string{m.Manager, string(m.Operation), m.APIVersion, m.Subresource})
}

func secondOf(m metav1.ManagedFieldsEntry) int64 {
	if m.Time == nil {
		return 0
	}
	return m.Time.Unix()
}

func pathKey(path []string) (key uint64) {
	for _, name := range path {
		key = maphash.Comparable(traceSeed, [2]uint64{key, maphash.String(traceSeed, name)})
	}
	return key
}

func valueOf(v any) (sum value) {
	add := func(name string, item any) {
		x := valueOf(item)
		sum.hash += maphash.Comparable(traceSeed, [2]uint64{maphash.String(traceSeed, name), x.hash})
		sum.scalars += x.scalars
	}
	switch v := v.(type) {
	case []any:
		for _, item := range v {
			add("", item)
		}
	case map[string]any:
		for name, item := range v {
			add(name, item)
		}
	default:
		return value{maphash.Comparable(traceSeed, v), 1}
	}
	return sum
}

// eachValue calls fn for the labels and annotations of an object. For an unstructured one it also calls it for the
// scalars and lists outside of metadata and status. fn must not keep the path.
func eachValue(o metav1.Object, fn func(path []string, v any)) {
	for part, texts := range map[string]map[string]string{"labels": o.GetLabels(), "annotations": o.GetAnnotations()} {
		for key, text := range texts {
			if key != stampAnnotation {
				fn([]string{"metadata", part, key}, text)
			}
		}
	}
	var walk func(path []string, fields map[string]any)
	walk = func(path []string, fields map[string]any) {
		for name, v := range fields {
			if len(path) == 0 && (name == "metadata" || name == "status") {
				continue
			}
			if inner, ok := v.(map[string]any); ok {
				walk(append(path, name), inner)
			} else {
				fn(append(path, name), v)
			}
		}
	}
	if u, ok := o.(*unstructured.Unstructured); ok {
		walk(nil, u.Object)
	}
}

// writerOf returns the field manager whose single write has made o of the traced version; "" if that is not proven.
func (old trace) writerOf(o metav1.Object) string {
	entries := o.GetManagedFields()
	newest := slices.Max(append(slices.Collect(maps.Values(old.times)), 0))
	// A client may send old entries along with the object. Their times are not that of this write.
	entries = slices.DeleteFunc(slices.Clone(entries), func(m metav1.ManagedFieldsEntry) bool {
		return secondOf(m) < newest || isPlaceholder(m)
	})
	renewed := func(m metav1.ManagedFieldsEntry) bool {
		before, ok := old.times[entryKey(m)]
		return !ok || secondOf(m) > before
	}
	if slices.ContainsFunc(entries, renewed) {
		return onlyManager(entries, renewed)
	}
	// The writer may have written before in this second.
	return onlyManager(entries, func(m metav1.ManagedFieldsEntry) bool { return old.ownsChange(m, o) })
}

// ownsChange reports whether an entry owns a value of o that was added or changed.
func (old trace) ownsChange(m metav1.ManagedFieldsEntry, o metav1.Object) (owns bool) {
	var owned map[string]any
	if m.FieldsV1 == nil || json.Unmarshal(m.FieldsV1.GetRawBytes(), &owned) != nil {
		return false
	}
	eachValue(o, func(path []string, v any) {
		before, now := old.values[pathKey(path)], valueOf(v)
		if before == now {
			return
		}
		node := owned
		for _, name := range path {
			node, _ = node["f:"+name].(map[string]any)
			if len(node) == 0 {
				break
			}
		}
		// An empty node is owned as a whole. Else it is a list whose items have owners, and these may only have lost some.
		ownsValue := node != nil && (len(node) == 0 || now.scalars >= before.scalars)
		owns = owns || ownsValue
	})
	return owns
}

// creatorOf returns the field manager of an object that nobody has changed since its creation; or "".
func creatorOf(o metav1.Object) string {
	return onlyManager(o.GetManagedFields(), func(m metav1.ManagedFieldsEntry) bool { return m.Subresource == "" })
}

// isAsCreated reports whether an object's spec, and all fields that have an owner, are from its creation.
func isAsCreated(o metav1.Object) bool {
	return o.GetGeneration() == 1 && !slices.ContainsFunc(o.GetManagedFields(), func(m metav1.ManagedFieldsEntry) bool {
		return m.Subresource == "" && secondOf(m) > o.GetCreationTimestamp().Unix()
	})
}

// lastWrite returns the time of an object's last write, and its manager. The status does not count.
func lastWrite(o metav1.Object) *eventpb.Listed {
	entries := slices.DeleteFunc(slices.Clone(o.GetManagedFields()), func(m metav1.ManagedFieldsEntry) bool {
		return m.Subresource != "" || isPlaceholder(m)
	})
	newest := max(0, o.GetCreationTimestamp().Unix())
	for _, m := range entries {
		newest = max(newest, secondOf(m))
	}
	manager := onlyManager(entries, func(m metav1.ManagedFieldsEntry) bool { return secondOf(m) == newest })
	return &eventpb.Listed{WrittenUnixNs: newest * int64(time.Second), Manager: manager}
}

// isPlaceholder reports whether the API server has made an entry for fields whose owners it does not know.
func isPlaceholder(m metav1.ManagedFieldsEntry) bool {
	return m.Manager == "before-first-apply" || m.Manager == "ancient-changes"
}

// onlyManager returns the manager of the entries that match; "" if there is none, or more than one.
func onlyManager(entries []metav1.ManagedFieldsEntry, matches func(metav1.ManagedFieldsEntry) bool) (manager string) {
	for _, m := range entries {
		if !matches(m) {
			continue
		}
		if manager != "" && manager != m.Manager {
			return ""
		}
		manager = m.Manager
	}
	return manager
}
