package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/audit"
	"github.com/varve-net/varve/endpoint"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/history"
	"github.com/varve-net/varve/past"
	"github.com/varve-net/varve/projections"
)

// viewAt is the state that a request is about: the current one, or one of the past.
type viewAt struct {
	s    *Server
	view fsm.View
	at   *varvev1.Moment // the moment of the past; nil: now
	// askedNS is the requested time. For the past it may be later than the revision's time.
	askedNS int64
}

// viewAt returns the state at the moment in a request. "" means now, which in an archive is the newest
// revision.
func (s *Server) viewAt(ctx context.Context, at string) (*viewAt, error) {
	if at == "" && !s.Archive {
		return &viewAt{s: s, view: s.Log.View(), askedNS: time.Now().UnixNano()}, nil
	}
	moment, err := s.moment(ctx, "at", cmp.Or(at, "now"))
	if err != nil {
		return nil, err
	}
	view, err := s.Past.View(ctx, moment.Revision)
	if err != nil {
		return nil, pastError(ctx, fmt.Errorf("at: %w", err))
	}
	return &viewAt{s: s, view: view, at: &varvev1.Moment{Revision: uint64(moment.Revision), TimeUnixNs: moment.TimeNS}, askedNS: moment.AskedNS}, nil
}

// moment resolves a field of a request to a revision and a time.
func (s *Server) moment(ctx context.Context, field, text string) (past.Moment, error) {
	m, err := s.Past.Resolve(ctx, text)
	if err != nil {
		return m, pastError(ctx, fmt.Errorf("%s: %w", field, err))
	}
	return m, nil
}

// isCurrent tells whether this is the current state of a running node.
func (c *viewAt) isCurrent() bool { return c.at == nil }

// atSuffix returns the moment as text for the end of a sentence; "" for now.
func (c *viewAt) atSuffix() string {
	if c.isCurrent() {
		return ""
	}
	return fmt.Sprintf(" at revision %d", c.view.Revision())
}

// endpointFilter returns the endpoint with this [NAMESPACE/]NAME, to which an answer is limited. If the name is "", it
// returns nil, and there is no limit.
func (c *viewAt) endpointFilter(name string) (*fsm.Endpoint, error) {
	if name == "" {
		return nil, nil
	}
	namespace, short, ok := strings.Cut(name, "/")
	if !ok {
		namespace, short = endpoint.DefaultNamespace, name
	}
	ref := fsm.EndpointRef{Namespace: namespace, Name: short}
	e, ok := c.view.Endpoint(ref)
	if !ok {
		return nil, notFound("endpoint %s does not exist%s; `varve endpoint list` shows what does%s", ref, c.atSuffix(), nearEndpoints(c.view, ref))
	}
	return e, nil
}

// tables returns this node's tables at that moment, or nil if it had none.
func (c *viewAt) tables(ctx context.Context) (*projections.Tables, error) {
	if c.isCurrent() {
		return c.s.Projector.Current(), nil
	}
	t, err := c.s.Past.Tables(ctx, c.view.Revision(), c.s.Node)
	if errors.Is(err, projections.ErrUnknownNode) {
		return nil, nil
	}
	return t, pastError(ctx, err)
}

// pastError classifies the errors of packages past and audit.
func pastError(ctx context.Context, err error) error {
	var corrupt *log.CorruptError
	code := connect.CodeInternal
	switch {
	case err == nil:
		return nil
	case ctx.Err() != nil:
		code = connect.CodeCanceled
	case errors.Is(err, history.ErrNotFetched):
		code = connect.CodeUnavailable
	case errors.Is(err, past.ErrMoment), errors.Is(err, audit.ErrQuestion):
		code = connect.CodeInvalidArgument
	case errors.Is(err, past.ErrFuture), errors.Is(err, past.ErrClock), errors.Is(err, log.ErrCompacted):
		code = connect.CodeOutOfRange
	case errors.Is(err, projections.ErrUnknownNode), errors.Is(err, audit.ErrAbsent), errors.Is(err, audit.ErrNoRow):
		code = connect.CodeNotFound
	case errors.As(err, &corrupt):
		code = connect.CodeDataLoss
	}
	return connect.NewError(code, err)
}
