package past

import (
	"cmp"
	"context"
	"errors"
	"io"
	"slices"
	"sync"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log"
)

// Narrow is a Past for one question about a few endpoints (ADR 118). Its Views may be those of a [fsm.Partial] for their
// namespaces. It is not safe for concurrent use.
type Narrow struct {
	*Past
	at         log.Revision
	endpoints  []fsm.EndpointRef
	namespaces []string

	spans map[log.Revision]*span // by checkpoint
	known map[log.Revision]fsm.View
}

// span has a checkpoint, and some records after it.
type span struct {
	*fsm.Partial
	loaded bool
	err    error // why only a replay can tell
}

// Narrow returns a Past for a question about some endpoints of this cluster. At the revision at, their identities have
// their real numbers.
func (p *Past) Narrow(at log.Revision, endpoints ...fsm.EndpointRef) *Narrow {
	n := &Narrow{Past: p, at: at, endpoints: endpoints, spans: map[log.Revision]*span{}, known: map[log.Revision]fsm.View{}}
	for _, ref := range endpoints {
		n.namespaces = append(n.namespaces, ref.Namespace)
	}
	return n
}

const (
	// warmDistance is how many records the whole state may lack, for a replay to be faster than a partial state.
	warmDistance = 2048
	// maxSpan limits the records of a partial state, since it needs memory for each one.
	maxSpan = 1 << 18
)

// errWhole says that the whole state is the better way, or the only one.
var errWhole = errors.New("the whole state is needed")

// View returns a state at a revision. If anything is in doubt or damaged, it is [Past.View], with its errors.
func (n *Narrow) View(ctx context.Context, at log.Revision) (fsm.View, error) {
	if v, ok := n.known[at]; ok {
		return v, nil
	}
	v, err := n.partial(ctx, at)
	if err != nil {
		return n.Past.View(ctx, at)
	}
	n.known[at] = v
	return v, nil
}

// partial computes a partial state. It reads the checkpoint on one core, and on another one the records, and then the
// next checkpoint, which may be needed for the numbers of identities.
func (n *Narrow) partial(ctx context.Context, at log.Revision) (fsm.View, error) {
	from := n.Near(at)
	all := n.checkpointsUpTo(n.Newest())
	next := slices.IndexFunc(all, func(c log.Revision) bool { return c > at })
	_, costly := n.Log.(costlyLog)
	_, running := n.Log.(viewer) // most questions to an agent are about the newest revisions, and share their states
	kept, warm := n.keptViewUpTo(at)
	isRecent := running && next < 0
	nearKeptView := warm && at-kept.Revision() <= warmDistance
	wholeIsCheaper := costly || isRecent || nearKeptView
	inSpan := len(all) > 0 && at >= from && at-from <= maxSpan
	if wholeIsCheaper || !inSpan || at > n.Newest() {
		return fsm.View{}, errWhole
	}
	s := n.span(from)
	if s.err != nil {
		return fsm.View{}, s.err
	}
	var work sync.WaitGroup
	defer work.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	read := make(chan error, 1)
	later := func() (fsm.View, error) { return fsm.View{}, errWhole }
	numbered := at == n.at && at > from && len(n.endpoints) > 0
	if numbered && next >= 0 {
		later = sync.OnceValues(func() (fsm.View, error) {
			return n.load(ctx, fsm.NewPartial(n.Cluster, n.namespaces, all[next]), all[next])
		})
	}
	until := at
	if next >= 0 && at < n.at { // a search will read on from here
		until = min(n.at, all[next], from+maxSpan)
	}
	work.Go(func() {
		var err error
		if s.Last() < until {
			err = n.Read(ctx, s.Last()+1, until, s.Add)
		}
		if read <- err; err == nil {
			_, _ = later() // Renumber gets the result
		}
	})
	var err error
	if !s.loaded {
		_, err = n.load(ctx, s.Partial, from)
	}
	var v fsm.View
	s.loaded, s.err = true, errors.Join(err, <-read)
	if s.err == nil {
		v, s.err = s.View(at)
	}
	if s.err != nil || !numbered {
		return v, s.err
	}
	return s.Renumber(v, n.endpoints, later)
}

// ReadConcerning is Read, but may leave out records as [fsm.Partial.Read] does.
func (n *Narrow) ReadConcerning(ctx context.Context, first, last log.Revision, fn func(log.Record) error) error {
	for first <= last {
		s := n.spans[n.Near(first-1)]
		if s == nil || s.err != nil || s.Last() < first {
			return n.Read(ctx, first, last, fn)
		}
		until := min(last, s.Last())
		if err := cmp.Or(s.Read(first, until, fn), ctx.Err()); err != nil {
			return err
		}
		first = until + 1
	}
	return nil
}

func (n *Narrow) span(from log.Revision) *span {
	if n.spans[from] == nil {
		n.spans[from] = &span{Partial: fsm.NewPartial(n.Cluster, n.namespaces, from), loaded: from == 0}
	}
	return n.spans[from]
}

// load reads a checkpoint into a partial state, and checks that it belongs to the log.
func (n *Narrow) load(ctx context.Context, into *fsm.Partial, at log.Revision) (fsm.View, error) {
	r, err := n.Checkpoints.OpenCheckpoint(at)
	if err != nil {
		return fsm.View{}, err
	}
	defer r.Close()
	v, err := into.Load(cancellable{ctx, r})
	if err != nil {
		return fsm.View{}, err
	}
	return v, n.checkCheckpoint(ctx, v, at)
}

// cancellable is a reader that fails when a context has ended.
type cancellable struct {
	ctx context.Context
	io.Reader
}

func (c cancellable) Read(b []byte) (int, error) {
	if err := c.ctx.Err(); err != nil {
		return 0, err
	}
	return c.Reader.Read(b)
}
