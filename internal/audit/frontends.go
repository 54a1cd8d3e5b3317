package audit

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"sync"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/bgp"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/verdict"
)

// frontendIndex remembers which service had which frontend, and until when. A View cannot say that an address was a
// service's. The index reads each record once, when a question first needs it.
type frontendIndex struct {
	mu     sync.Mutex
	oldest log.Revision // Past.Oldest when the index began
	read   log.Revision // the last record that it has seen
	state  *fsm.State   // an excerpt without endpoints, policies and backends
	view   fsm.View     // of state
	damage error        // why the index has left out some records, or nil

	held    map[fsm.ServiceRef][]*tenure // the tenures that have not ended; it has a key for each service that exists
	byAddr  map[netip.Addr][]*tenure
	deleted map[fsm.ServiceRef][]log.Revision // ascending
	aliases map[fsm.ServiceRef][]string       // each external name that a service has had
}

// tenure is a time in which a service has a frontend. Its Revision is 0 until it ends.
type tenure struct {
	verdict.ReleasedFrontend
	began log.Revision // or the first one that the index has read
}

// withFrontends calls fn with an index that has all records up to a revision. It may have later ones too.
func (a *Auditor) withFrontends(ctx context.Context, at log.Revision, fn func(*frontendIndex)) error {
	if a.frontends.Load() == nil {
		a.frontends.CompareAndSwap(nil, new(frontendIndex))
	}
	x := a.frontends.Load()
	x.mu.Lock()
	defer x.mu.Unlock()
	if oldest := a.Past.Oldest(); x.state == nil || x.oldest != oldest {
		x.state, x.oldest, x.damage = nil, oldest, nil
		x.held, x.byAddr, x.deleted = map[fsm.ServiceRef][]*tenure{}, map[netip.Addr][]*tenure{}, map[fsm.ServiceRef][]log.Revision{}
		x.aliases = map[fsm.ServiceRef][]string{}
		if err := x.startAt(ctx, a.Past, oldest); err != nil {
			return err
		}
	}
	at = min(at, a.Past.Newest())
	err := x.readTo(ctx, a.Past, at)
	if next := a.Past.Near(at); errors.Is(err, log.ErrCorrupt) && next > x.read { // a checkpoint comes after the damage
		x.damage = err
		if err = x.startAt(ctx, a.Past, next); err == nil {
			err = x.readTo(ctx, a.Past, at)
		}
	}
	if err == nil {
		fn(x)
	}
	return err
}

func (x *frontendIndex) startAt(ctx context.Context, past Past, at log.Revision) error {
	view, err := past.View(ctx, at)
	if err != nil {
		return err
	}
	x.state, x.read = newRecordFilter(nil).withoutRules().excerpt(view), at
	x.follow()
	return nil
}

func (x *frontendIndex) readTo(ctx context.Context, past Past, last log.Revision) error {
	if last <= x.read {
		return nil
	}
	keep := newRecordFilter(nil).withoutRules()
	return past.Read(ctx, x.read+1, last, func(r log.Record) error {
		if keep.matches(&r) {
			if err := x.state.Fold(new(r)); err != nil { // a copy, so that skipped records need no memory
				return err
			}
			x.follow()
		}
		x.read = r.Revision
		return nil
	})
}

// follow updates the tenures of the services that have changed in the state.
func (x *frontendIndex) follow() {
	was := x.view
	x.view = x.state.View()
	changes, known := x.view.ChangesSince(was)
	if !known {
		changes = slices.Collect(x.view.Rows(fsm.ChangeService))
		for _, ref := range slices.Collect(maps.Keys(x.held)) {
			x.update(ref)
		}
	}
	for _, c := range changes {
		if c.Kind == fsm.ChangeService {
			x.update(c.Service())
		}
	}
}

func (x *frontendIndex) update(ref fsm.ServiceRef) {
	var now []fsm.Frontend
	service, exists := x.view.Service(ref)
	if exists {
		now = x.view.Frontends(service)
		if name := service.Set.ExternalName; name != "" {
			x.aliases[ref] = appendOnce(x.aliases[ref], name)
		}
	}
	held, existed := x.held[ref]
	var stay []*tenure
	for _, t := range held {
		i := slices.IndexFunc(now, func(f fsm.Frontend) bool { f.For = t.For; return f == t.Frontend })
		if i < 0 {
			t.Revision = x.view.Revision()
			continue
		}
		stay, now = append(stay, t), slices.Delete(now, i, i+1)
	}
	for _, f := range now {
		t := &tenure{verdict.ReleasedFrontend{Frontend: f, Service: ref}, x.view.Revision()}
		stay, x.byAddr[f.Addr] = append(stay, t), append(x.byAddr[f.Addr], t)
	}
	x.held[ref] = stay
	if !exists {
		delete(x.held, ref)
	}
	if existed && !exists {
		x.deleted[ref] = append(x.deleted[ref], x.view.Revision())
	}
}

// frontendSince returns the revision since which a service has had the frontend that it has at a later one; 0 if it has none there.
func (a *Auditor) frontendSince(ctx context.Context, frontend netip.AddrPort, at log.Revision) (since log.Revision, err error) {
	err = a.withFrontends(ctx, at, func(x *frontendIndex) {
		for _, t := range x.byAddr[frontend.Addr()] {
			lasts := t.began <= at && (t.Revision == 0 || at < t.Revision)
			if lasts && t.Port == frontend.Port() && t.began > x.oldest {
				since = t.began
			}
		}
	})
	return since, err
}

// Lookups returns what [verdict.Reach] needs beside a View of this Past.
func (a *Auditor) Lookups(ctx context.Context) verdict.Lookups { return lookups{a, ctx} }

type lookups struct {
	*Auditor
	ctx context.Context // of the one question; package verdict has none
}

func (l lookups) Deleted(view fsm.View, ref fsm.ServiceRef) (last log.Revision, err error) {
	err = l.withFrontends(l.ctx, view.Revision(), func(x *frontendIndex) {
		for _, revision := range x.deleted[ref] {
			if revision <= view.Revision() {
				last = revision
			}
		}
	})
	return last, err
}

func (l lookups) Released(view fsm.View, addr netip.Addr) (out []verdict.ReleasedFrontend, err error) {
	var damage error
	err = l.withFrontends(l.ctx, view.Revision(), func(x *frontendIndex) {
		damage = x.damage
		for _, t := range x.byAddr[addr] {
			if t.Revision != 0 && t.Revision <= view.Revision() {
				out = append(out, t.ReleasedFrontend)
			}
		}
	})
	slices.SortStableFunc(out, func(a, b verdict.ReleasedFrontend) int { return int(b.Revision) - int(a.Revision) })
	if err = errors.Join(err, damage); err != nil {
		err = fmt.Errorf("read the log: %w", err)
	}
	return out, err
}

func (lookups) Advertisers(view fsm.View, x *fsm.Service, addr netip.Addr) []*fsm.Node {
	nodes, _ := bgp.Advertisers(view, x, addr)
	return nodes
}

func (lookups) Withheld(view fsm.View, x *fsm.Service, addr netip.Addr) map[string]string {
	_, withheld := bgp.Advertisers(view, x, addr)
	return withheld
}
