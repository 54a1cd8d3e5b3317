//go:build linux

package reconcile

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/dataplane"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/internal/testkit/testlog"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/projections"
	"github.com/varve-net/varve/verdict"
)

// ingress is an endpoint, the id of its ingress table and scope, and their rows.
type ingress struct {
	endpoint      uint32
	table         uint64
	rows, classes uint64
}

func tablesOf(t *testing.T, all []ingress) *projections.Tables {
	t.Helper()
	var endpoints []*projections.Row[projections.EndpointKey, abi.EndpointValue]
	var rows []*projections.PolicyRow
	var classes []*projections.Row[abi.ClassKey, abi.ClassValue]
	for _, e := range all {
		endpoints = append(endpoints, &projections.Row[projections.EndpointKey, abi.EndpointValue]{
			Key:   projections.EndpointKey{ID: e.endpoint},
			Value: abi.EndpointValue{ID: e.endpoint, Ingress: abi.PolicyRef{Table: e.table, Scope: e.table}},
		})
		for i := range e.rows {
			rows = append(rows, &projections.PolicyRow{Key: abi.PolicyKey{Table: e.table, Class: i}})
		}
		for i := range e.classes {
			classes = append(classes, &projections.Row[abi.ClassKey, abi.ClassValue]{Key: abi.ClassKey{Scope: e.table, Peer: i}})
		}
	}
	out := new(projections.Tables)
	var errs [3]error
	out.Endpoints, errs[0] = projections.EndpointMap.Table(endpoints)
	out.Policy, errs[1] = projections.PolicyMap.Table(rows)
	out.Classes, errs[2] = projections.ClassMap.Table(classes)
	if err := errors.Join(errs[:]...); err != nil {
		t.Fatal(err)
	}
	return out
}

// smallKernel has room for 100 rows in each map, and needs the old and the new rows at the same time.
type smallKernel struct {
	has        *projections.Tables
	transition int // rows of classes that the first change needs besides
}

func (k *smallKernel) sync(_ context.Context, want *projections.Tables, _ projections.Delta) (dataplane.Stats, error) {
	policy := k.has.Policy.Len() + addedRows(&k.has.Policy, &want.Policy, func(abi.PolicyKey) uint64 { return 0 })[0]
	classes := k.has.Classes.Len() + addedRows(&k.has.Classes, &want.Classes, func(abi.ClassKey) uint64 { return 0 })[0]
	if classes > k.has.Classes.Len() {
		classes += k.transition
	}
	switch {
	case policy > 100:
		return dataplane.Stats{}, &datapath.FullError{Map: "policy"}
	case classes > 100:
		return dataplane.Stats{}, &datapath.FullError{Map: "classes"}
	}
	k.has, k.transition = want, 0
	return dataplane.Stats{}, nil
}

func TestWhatDoesNotFitIsLockedDown(t *testing.T) {
	l, _ := testlog.Open(t)
	for name, c := range map[string]struct {
		held, want []ingress
		transition int
		grows      bool
		locked     []uint32
		stalls     bool
	}{
		"all fit": {held: []ingress{{1, 1, 50, 0}}, want: []ingress{{1, 1, 50, 0}, {2, 2, 50, 0}}},
		"what is in force stays": {
			held: []ingress{{1, 1, 90, 0}}, want: []ingress{{1, 1, 90, 0}, {2, 2, 20, 0}, {3, 3, 10, 0}}, locked: []uint32{2},
		},
		"classes": {want: []ingress{{1, 1, 1, 101}, {2, 2, 1, 5}}, locked: []uint32{1}},
		"new peers": {
			held: []ingress{{1, 1, 1, 90}, {2, 2, 1, 9}}, want: []ingress{{1, 1, 1, 95}, {2, 2, 1, 10}}, locked: []uint32{1},
		},
		"old rows make room":        {held: []ingress{{1, 1, 80, 0}}, want: []ingress{{1, 2, 90, 0}}},
		"no room for a transition":  {held: []ingress{{1, 1, 1, 40}}, want: []ingress{{1, 2, 1, 40}}, transition: 40},
		"the node comes first":      {want: []ingress{{projections.HostID, 1, 90, 0}, {2, 2, 20, 0}}, locked: []uint32{2}},
		"the node is never cut off": {want: []ingress{{projections.HostID, 1, 101, 0}}, stalls: true},
		"the map will grow":         {want: []ingress{{1, 1, 101, 0}}, grows: true, stalls: true},
	} {
		t.Run(name, func(t *testing.T) {
			k := &smallKernel{has: tablesOf(t, c.held), transition: c.transition}
			p := project(l, k.sync)
			p.room = Room{
				Capacities:   func() map[string]int { return map[string]int{"policy": 100, "classes": 100} },
				KernelTables: func(context.Context) (*projections.Tables, error) { return k.has, nil },
				Grows:        func(*datapath.FullError) bool { return c.grows },
			}
			w, err := p.write(t.Context(), l.View(), tablesOf(t, c.want), projections.Delta{})
			if errors.Is(err, datapath.ErrMapFull) != c.stalls || (err != nil && !c.stalls) {
				t.Fatalf("write: %v", err)
			}
			if c.stalls {
				return
			}
			var locked []uint32
			for row := range k.has.Endpoints.All() {
				if row.Value.Ingress == (abi.PolicyRef{Flags: abi.PolicyEnforced}) {
					locked = append(locked, row.Key.ID)
				}
			}
			rest := tablesOf(t, slices.DeleteFunc(c.want, func(e ingress) bool { return slices.Contains(c.locked, e.endpoint) }))
			rightLocks := slices.Equal(locked, c.locked) && (w.lockdown == nil) == (c.locked == nil)
			hasRest := k.has.Policy.Digest() == rest.Policy.Digest() && k.has.Classes.Digest() == rest.Classes.Digest()
			if !rightLocks || w.tables != k.has || !hasRest {
				t.Errorf("locked %v, want %v; the kernel has %d and %d rows", locked, c.locked, k.has.Policy.Len(), k.has.Classes.Len())
			}
		})
	}
}

func TestGapsOutlastTheAgent(t *testing.T) {
	dir, logger, at := t.TempDir(), slog.New(slog.DiscardHandler), func(s int64) time.Time { return time.Unix(s, 0) }
	db := &fsm.Endpoint{Ref: fsm.EndpointRef{Namespace: "shop", Name: "db"}, Node: "n1"}
	elsewhere := &fsm.Endpoint{Ref: fsm.EndpointRef{Namespace: "shop", Name: "web"}, Node: "n2"}
	lockdown := &Lockdown{why: &datapath.FullError{Map: "policy"}, locked: map[lockedSide]uint64{{db.Ref, policy.Ingress}: 1}}
	g := OpenGaps(dir, "n1", logger)
	g.record(4, nil, at(4))
	g.record(6, errors.New("map ipcache is full"), at(6))
	g.record(7, errors.New("map ipcache is full"), at(7))
	g.record(7, nil, at(9))
	g.record(10, lockdown, at(10))
	if err := g.Close(); err != nil {
		t.Fatal(err)
	}
	g = OpenGaps(dir, "n1", logger)
	g.record(12, lockdown, at(12))
	g.record(14, nil, at(14))
	defer g.Close()
	for _, c := range []struct {
		from, to *fsm.Endpoint
		revision log.Revision
		second   int64
		want     string
	}{
		{elsewhere, db, 4, 4, ""},
		{elsewhere, db, 5, 5, "not in force on node n1 from 1970-01-01T00:00:06Z to 1970-01-01T00:00:09Z"},
		{db, elsewhere, 7, 8, "map ipcache is full"},
		{elsewhere, elsewhere, 7, 8, ""},
		{elsewhere, db, 7, 9, ""},
		{elsewhere, db, 13, 13, "Lockdown from 1970-01-01T00:00:10Z to 1970-01-01T00:00:14Z: node n1 denied all ingress of shop/db"},
		{db, elsewhere, 13, 13, ""},
		{elsewhere, db, 14, 13, ""},
	} {
		a := &verdict.Answer{
			Question: verdict.Question{From: verdict.Party{Endpoint: c.from}, To: verdict.Party{Endpoint: c.to}}, Revision: c.revision,
		}
		if got := g.Caveat(a, at(c.second).UnixNano()); !strings.Contains(got, c.want) || (c.want == "" && got != "") {
			t.Errorf("%s to %s at revision %d, second %d: %q, want %q", c.from.Ref, c.to.Ref, c.revision, c.second, got, c.want)
		}
	}
}

// A table that is too large to compute ends as one that does not fit, but it makes no map grow.
func TestWhatIsTooLargeIsLockedDown(t *testing.T) {
	state := fsm.New(testlog.Cluster)
	w := testevent.Writer{T: t, Cluster: testlog.Cluster, State: state}
	w.Node(testlog.Node, testevent.Node(testlog.Node), testevent.Endpoint(testlog.Node, "web", 1))
	k := &smallKernel{has: new(projections.Tables)}
	p := project(stateLog{state}, k.sync)
	p.projection.MaxRows = 3
	p.room = Room{
		Capacities:   func() map[string]int { return map[string]int{"policy": 100, "classes": 100} },
		KernelTables: func(context.Context) (*projections.Tables, error) { return k.has, nil },
	}
	grower := Grower{Loop: p, Capacities: p.room.Capacities}
	const three = "{port: 1}, {port: 3}, {port: 5}"
	for _, ports := range []string{three, three + ", {port: 7}", "{port: 1}", three} {
		w.Admin(testevent.Policies(t, "{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: p}, "+
			"spec: {podSelector: {}, ingress: [{ports: ["+ports+"]}]}}")...)
		_, err := p.Round(t.Context())
		lockdown, locked := errors.AsType[*Lockdown](err)
		if locked != (ports != "{port: 1}") || p.Stalled() || len(grower.Needed()) > 0 {
			t.Fatalf("ports %s: %v", ports, err)
		}
		if locked && (!errors.Is(err, projections.ErrTooLarge) || !slices.Equal(lockdown.sides(), []string{"ingress of default/web"})) {
			t.Errorf("ports %s: %v", ports, err)
		}
		for row := range k.has.Endpoints.All() {
			if (row.Value.Ingress == abi.PolicyRef{Flags: abi.PolicyEnforced}) != locked {
				t.Errorf("ports %s: the kernel has %+v", ports, row.Value.Ingress)
			}
		}
	}
}

// stateLog is a Log for a test that starts each round itself.
type stateLog struct{ *fsm.State }

func (stateLog) Wait(context.Context, log.Revision) error { return errors.ErrUnsupported }
