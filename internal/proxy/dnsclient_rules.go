//go:build linux

package proxy

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"reflect"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/workload"
	"github.com/varve-net/varve/internal/proxy/link"
	"github.com/varve-net/varve/internal/reconcile"
	"github.com/varve-net/varve/projections"
)

// loadTimeout is how long a change of policy waits for the DNS proxy to read the new rules. If the proxy is
// down, it reads them when it starts. Until then, names that only the new policy allows stay closed; nothing
// is allowed wrongly.
const loadTimeout = 2 * time.Second

// dnsRules keeps the proxy's rules consistent with the maps. Before the kernel gets rows that refer to new
// rules, the file has both the old and the new rules. After that, it has only the new ones.
type dnsRules struct {
	path    string
	cluster string
	node    string
	local   *workload.Local
	proxy   link.Proxy
	logger  *slog.Logger
	// patience is how long a change of policy waits for the disk; 0: for ever.
	patience   time.Duration
	saving     sync.WaitGroup // for writes to the file
	firstStart firstStart

	mu     sync.Mutex
	inFile *link.Rules // nil: unknown
	late   bool        // the disk hangs, and inFile will be written when it answers
	stale  bool        // that write has failed, so the file has older rules than inFile
	// The rules in the file were made from builtFrom and endpoints. builtFrom is nil while the file may also
	// have other rules.
	builtFrom *projections.Tables
	endpoints []*fsm.Endpoint
}

// Update adds the new rules to the file, calls sync, which writes the tables to the kernel, and then removes
// the old rules from the file. delta is the change that leads to tables.
func (d *dnsRules) Update(ctx context.Context, view fsm.View, tables *projections.Tables, delta *projections.Delta,
	sync func() error) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	endpoints := d.local.Of(view)
	alike := d.unchanged(endpoints, delta)
	d.builtFrom = nil
	var err error
	if alike {
		err = sync()
	} else {
		err = d.change(ctx, rulesOf(d.cluster, d.node, endpoints, tables), sync)
	}
	if err == nil {
		d.builtFrom, d.endpoints = tables, endpoints
	}
	return err
}

// unchanged returns whether the tables after delta give the same rules as those in the file. Then the file need
// not change.
func (d *dnsRules) unchanged(endpoints []*fsm.Endpoint, delta *projections.Delta) bool {
	if d.stale || d.builtFrom == nil || d.builtFrom != delta.From || delta.Questions.Len()+delta.Requests.Len()+delta.Learned.Len() > 0 ||
		!slices.Equal(endpoints, d.endpoints) {
		return false
	}
	inFile := func(id uint32) (*link.Endpoint, bool) {
		i, ok := slices.BinarySearchFunc(d.inFile.Endpoints, id, func(e link.Endpoint, id uint32) int { return cmp.Compare(e.ID, id) })
		if !ok {
			return nil, false
		}
		return &d.inFile.Endpoints[i], true
	}
	for _, rows := range [][]*projections.Row[projections.EndpointKey, abi.EndpointValue]{delta.Endpoints.Added, delta.Endpoints.Changed} {
		for _, row := range rows {
			listed, ok := inFile(row.Key.ID)
			if ok != (usesNames(&row.Value) || len(d.inFile.Requests) > 0) || ok && !slices.Equal(listed.Tables, []uint64{row.Value.Egress.Table}) {
				return false
			}
		}
	}
	return !slices.ContainsFunc(delta.Endpoints.Removed, func(row *projections.Row[projections.EndpointKey, abi.EndpointValue]) bool {
		_, ok := inFile(row.Key.ID)
		return ok
	})
}

// change does the work of Update if the rules may differ from those in the file.
func (d *dnsRules) change(ctx context.Context, next *link.Rules, sync func() error) error {
	if d.inFile == nil {
		// The kernel may still have rows that refer to rules from an earlier run, so keep them.
		if left, err := link.ReadRules(d.path); err == nil {
			d.inFile = left
		} else {
			d.inFile = &link.Rules{}
		}
	}
	if !d.stale && sameRules(d.inFile, next) {
		return sync()
	}
	both := mergeRules(d.inFile, next)
	// Kernel and proxy get the new rules even if the disk is full.
	unsaved := d.write(ctx, both)
	if err := cmp.Or(sync(), unsaved); err != nil {
		return err
	}
	if sameRules(both, next) {
		return nil
	}
	return d.write(ctx, next)
}

func (d *dnsRules) write(ctx context.Context, r *link.Rules) error {
	err := d.save(r)
	d.load(ctx, r)
	if err != nil {
		return fmt.Errorf("%w: %w", reconcile.ErrRulesUnsaved, err)
	}
	d.inFile = r
	return nil
}

// rewrite writes the rules again, for a proxy that found the file damaged or missing.
func (d *dnsRules) rewrite(ctx context.Context) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.inFile == nil || d.inFile.Revision == 0 {
		return nil // there are no rules yet
	}
	return d.write(ctx, d.inFile)
}

// usesNames returns whether an endpoint's policy has rules for DNS names or requests.
func usesNames(v *abi.EndpointValue) bool {
	return v.Egress.Flags&(abi.PolicyAsks|abi.PolicyFQDN|abi.PolicyRequests) != 0 || v.Ingress.Flags&abi.PolicyRequests != 0
}

// rulesOf returns the proxy's rules for DNS names and requests, computed from the tables. endpoints are
// sorted by id.
func rulesOf(cluster, node string, endpoints []*fsm.Endpoint, t *projections.Tables) *link.Rules {
	r := &link.Rules{Cluster: cluster, Node: node, Revision: uint64(t.Revision)}
	sets := newSets(r)
	for q := range t.Questions.All() {
		set := link.EveryName
		if q.Value != projections.EveryName {
			set = sets.index(q.Value.Selectors())
		}
		r.Rows = append(r.Rows, link.Row{ID: q.Key.Row, Set: set})
	}
	for l := range t.Learned.All() {
		r.Classes = append(r.Classes, link.Class{Table: l.Key.Table, ID: l.Key.Class, Set: sets.index(l.Value.Selectors())})
	}
	for q := range t.Requests.All() {
		r.Requests = append(r.Requests, link.RequestRow{ID: q.Key.Row, Rules: string(q.Value)})
	}
	if len(r.Rows)+len(r.Classes)+len(r.Requests) == 0 {
		return r
	}
	for _, e := range endpoints {
		row, ok := t.Endpoints.Get(projections.EndpointKey{ID: e.ID})
		if !ok || !usesNames(&row.Value) && len(r.Requests) == 0 { // an endpoint that only sends requests is also needed, to record them
			continue
		}
		r.Endpoints = append(r.Endpoints, link.Endpoint{
			ID: e.ID, Namespace: e.Ref.Namespace, Name: e.Ref.Name, Incarnation: e.Incarnation,
			IPv4: e.IPv4, IPv6: e.IPv6, Tables: []uint64{row.Value.Egress.Table},
		})
	}
	return r
}

// sets stores each set of selectors only once in the file.
type sets struct {
	rules *link.Rules
	at    map[string]int
}

func newSets(r *link.Rules) *sets { return &sets{r, make(map[string]int)} }

func (s *sets) index(selectors []string) int {
	key := strings.Join(selectors, " ") // selectors contain no spaces
	i, ok := s.at[key]
	if !ok {
		i = len(s.rules.Sets)
		s.at[key] = i
		s.rules.Sets = append(s.rules.Sets, selectors)
	}
	return i
}

// sameRules compares rules but not their revision, which changes with every event.
func sameRules(a, b *link.Rules) bool {
	x, y := *a, *b
	x.Revision, y.Revision = 0, 0
	return reflect.DeepEqual(x, y)
}

// mergeRules merges old and new rules. Rows and classes are named by their content, so they cannot conflict. An
// endpoint gets the tables of both.
func mergeRules(old, new *link.Rules) *link.Rules {
	r := &link.Rules{Cluster: new.Cluster, Node: new.Node, Revision: new.Revision}
	sets := newSets(r)
	rows, requests, classes, endpoints := map[uint64]bool{}, map[uint64]bool{}, map[[2]uint64]bool{}, map[uint32]int{}
	for _, from := range []*link.Rules{new, old} {
		for _, x := range from.Rows {
			if !rows[x.ID] {
				rows[x.ID] = true
				if x.Set != link.EveryName {
					x.Set = sets.index(from.Sets[x.Set])
				}
				r.Rows = append(r.Rows, x)
			}
		}
		for _, x := range from.Requests {
			if !requests[x.ID] {
				requests[x.ID] = true
				r.Requests = append(r.Requests, x)
			}
		}
		for _, x := range from.Classes {
			if key := [2]uint64{x.Table, x.ID}; !classes[key] {
				classes[key] = true
				x.Set = sets.index(from.Sets[x.Set])
				r.Classes = append(r.Classes, x)
			}
		}
		for _, x := range from.Endpoints {
			i, ok := endpoints[x.ID]
			if !ok {
				endpoints[x.ID] = len(r.Endpoints)
				x.Tables = slices.Clone(x.Tables)
				r.Endpoints = append(r.Endpoints, x)
				continue
			}
			for _, t := range x.Tables {
				if have := &r.Endpoints[i]; !slices.Contains(have.Tables, t) {
					have.Tables = append(have.Tables, t)
				}
			}
		}
	}
	return r
}
