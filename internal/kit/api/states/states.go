// Package states finds the state that a request is about: the current one, or one of the past.
package states

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/api/apierr"
	"github.com/varve-net/varve/internal/kit/api/fanout"
	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/projections"
	"github.com/varve-net/varve/verdict"
)

// Source has the current state. It is the part of server.Log that most handlers need.
type Source interface{ View() fsm.View }

// Projector is the part of server.Projector that this package calls.
type Projector interface {
	Wait(ctx context.Context, revision log.Revision) error
	Current() *projections.Tables
	InForce() (fsm.View, *projections.Tables)
	Hold(ctx context.Context, fn func(fsm.View, *projections.Tables) error) error
}

// Reader finds the state for the moment in a request.
type Reader struct {
	Node      string
	Archive   bool // the server answers from an archive
	Log       Source
	Past      *past.Past
	Projector Projector
	// NotEnforced and LockedDown are those of feature.APIConfig.
	NotEnforced func(answer *verdict.Answer, askedNS int64) string
	LockedDown  func(e *fsm.Endpoint, direction policy.Direction, revision log.Revision, askedNS int64) bool
	// Current returns why this node may lack new events of its cluster. Reported returns the revision that each node has last
	// told the leader. Both are nil without a cluster.
	Current    func() error
	Reported   func(context.Context) map[string]log.Revision
	OtherNodes fanout.Nodes
	// CatchUp returns nil when Past has all that the leader has acknowledged. It is nil without a cluster.
	CatchUp func(context.Context) error
}

// State is the state that a request is about: the current one, or one of the past.
type State struct {
	reader *Reader
	View   fsm.View
	At     *varvev1.Moment // the moment of the past; nil: now
	// AskedNS is the requested time. For the past it may be later than the revision's time.
	AskedNS int64
}

// At returns the state at the moment in a request. "" means now, which in an archive is the newest
// revision.
func (r *Reader) At(ctx context.Context, at string) (*State, error) {
	if at == "" && !r.Archive {
		return &State{reader: r, View: r.Log.View(), AskedNS: time.Now().UnixNano()}, nil
	}
	moment, err := r.Moment(ctx, "at", cmp.Or(at, "now"))
	if err != nil {
		return nil, err
	}
	view, err := r.Past.View(ctx, moment.Revision)
	if err != nil {
		return nil, apierr.FromPast(ctx, fmt.Errorf("at: %w", err))
	}
	return &State{
		reader:  r,
		View:    view,
		At:      &varvev1.Moment{Revision: uint64(moment.Revision), TimeUnixNs: moment.TimeNS},
		AskedNS: moment.AskedNS,
	}, nil
}

// Moment resolves a field of a request to a revision and a time. It waits for a revision as [Reader.AwaitRevision] does.
func (r *Reader) Moment(ctx context.Context, field, text string) (past.Moment, error) {
	if revision, err := strconv.ParseUint(strings.TrimSpace(text), 10, 64); err == nil {
		if err := r.AwaitRevision(ctx, field, log.Revision(revision)); err != nil {
			return past.Moment{}, err
		}
	}
	m, err := r.Past.Resolve(ctx, text)
	if err != nil {
		return m, apierr.FromPast(ctx, fmt.Errorf("%s: %w", field, err))
	}
	return m, nil
}

// IsCurrent tells whether this is the current state of a running node.
func (c *State) IsCurrent() bool { return c.At == nil }

// AtSuffix returns the moment as text for the end of a sentence; "" for now.
func (c *State) AtSuffix() string {
	if c.IsCurrent() {
		return ""
	}
	return fmt.Sprintf(" at revision %d", c.View.Revision())
}

// Tables returns this node's tables at that moment, or nil if it had none.
func (c *State) Tables(ctx context.Context) (*projections.Tables, error) {
	if c.IsCurrent() {
		return c.reader.Projector.Current(), nil
	}
	t, err := c.reader.Past.Tables(ctx, c.View.Revision(), c.reader.Node)
	if errors.Is(err, projections.ErrUnknownNode) {
		return nil, nil
	}
	return t, apierr.FromPast(ctx, err)
}

// WithTables returns the state and the tables for the requested moment.
func (r *Reader) WithTables(ctx context.Context, at string) (*State, verdict.TablesOf, error) {
	if at != "" || r.Archive {
		c, err := r.At(ctx, at)
		if err != nil {
			return nil, nil, err
		}
		return c, verdict.Projected(c.View), nil
	}
	r.AwaitEnforced(ctx)
	c := &State{reader: r, AskedNS: time.Now().UnixNano()}
	var here *projections.Tables
	err := r.Projector.Hold(ctx, func(v fsm.View, t *projections.Tables) error {
		c.View, here = v, t // these do not change any more
		return nil
	})
	if err != nil {
		return nil, nil, err
	}
	if here == nil {
		return nil, nil, connect.NewError(connect.CodeUnavailable, errors.New("nothing is in force yet"))
	}
	elsewhere := verdict.Projected(c.View)
	return c, func(e *fsm.Endpoint) (*projections.Tables, error) {
		if e.Node == r.Node {
			return here, nil
		}
		return elsewhere(e)
	}, nil
}

// Digests returns this node's digests at a revision, computed from its history. Revision 0 means the current
// state in memory.
func (r *Reader) Digests(ctx context.Context, revision uint64, tables bool) (*varvev1.StateAtResponse, error) {
	view := r.Log.View()
	out := &varvev1.StateAtResponse{Revision: revision, FirstRevision: uint64(r.Past.Log.First())}
	if revision != 0 {
		chain, err := r.Past.ChainAt(ctx, log.Revision(revision))
		out.Chain = chain[:]
		if err != nil || !tables {
			return out, err
		}
		view, err = r.Past.View(ctx, log.Revision(revision))
		if err != nil {
			return nil, err
		}
	} else {
		chain := view.Chain()
		out.Revision, out.Chain = uint64(view.Revision()), chain[:]
	}
	out.Tables = map[string][]byte{}
	names := fsm.TableNames()
	for i, hash := range view.TableHashes() {
		out.Tables[names[i]] = hash[:]
	}
	return out, nil
}

// AwaitEnforced waits a moment until the newest revision is in force. If that does not happen, one of the checks
// reports it.
func (r *Reader) AwaitEnforced(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	_ = r.Projector.Wait(ctx, r.Log.View().Revision()) // the check "projection" reports it
}

// RevisionAt returns the revision at a time. A time in the future means now.
func (r *Reader) RevisionAt(ctx context.Context, ns int64) (log.Revision, error) {
	m, err := r.Past.Resolve(ctx, Stamp(min(ns, r.Past.Now().UnixNano())))
	return m.Revision, err
}

// Stamp writes a time as the fields of requests take it.
func Stamp(ns int64) string { return time.Unix(0, ns).UTC().Format(time.RFC3339Nano) }
