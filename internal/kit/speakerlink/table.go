package speakerlink

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"net/netip"
)

// Table has routes, and a digest of them. The zero value is empty.
type Table struct {
	routes map[Key]Attributes
	digest uint64
}

// Get finds a route.
func (t *Table) Get(k Key) (Attributes, bool) {
	a, ok := t.routes[k]
	return a, ok
}

// Set adds or replaces a route, and reports whether that is a change.
func (t *Table) Set(r Route) bool {
	if old, ok := t.routes[r.Key]; ok && old == r.Attributes {
		return false
	}
	if t.Delete(r.Key); t.routes == nil {
		t.routes = map[Key]Attributes{}
	}
	t.routes[r.Key] = r.Attributes
	t.digest += r.hash()
	return true
}

// Delete removes a route, and reports whether the table had it.
func (t *Table) Delete(k Key) bool {
	old, ok := t.routes[k]
	if ok {
		t.digest -= Route{k, old}.hash()
		delete(t.routes, k)
	}
	return ok
}

// Apply applies the routes of an update. Unless that is whole, it returns the prefixes whose routes have changed.
func (t *Table) Apply(u Update) map[netip.Prefix]bool {
	changed, before := map[netip.Prefix]bool{}, *t
	if u.Whole {
		*t = Table{}
	}
	for _, k := range u.Withdraw {
		if t.Delete(k) {
			changed[k.Prefix] = true
		}
	}
	for _, r := range u.Announce {
		if _, known := before.Get(r.Key); (known || !u.NothingNew) && t.Set(r) {
			changed[r.Prefix] = true
		}
	}
	return changed
}

// Routes returns all routes, in any order.
func (t *Table) Routes() []Route {
	all := make([]Route, 0, len(t.routes))
	for k, a := range t.routes {
		all = append(all, Route{k, a})
	}
	return all
}

// Digest is the same for tables with the same routes, in every version.
func (t *Table) Digest() uint64 { return t.digest }

func (r Route) hash() uint64 {
	sum := sha256.Sum256(fmt.Appendf(nil, "%q %q %s %q %q %d %t",
		r.Instance, r.Peer, r.Prefix, r.Communities, r.LargeCommunities, r.LocalPreference, r.HasPreference))
	return binary.BigEndian.Uint64(sum[:])
}
