package clustermesh

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"slices"
	"sync"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/cluster/mesh"
	"github.com/varve-net/varve/cluster/trust"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/api/access"
	"github.com/varve-net/varve/internal/kit/api/membership"
	"github.com/varve-net/varve/internal/kit/api/middleware"
	"github.com/varve-net/varve/internal/kit/api/serving"
	"github.com/varve-net/varve/internal/kit/api/states"
	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/internal/x/clients"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// Exporter implements ExportService, which answers nodes of connected clusters.
type Exporter struct {
	Log     states.Source
	Past    *past.Past
	Members *membership.Node
	States  *states.Reader
	Logger  *slog.Logger

	followers followers
}

var _ varvev1connect.ExportServiceHandler = (*Exporter)(nil)

// caller is a connection from another cluster, with its certificates. It is stored in the context of each call.
type caller struct {
	net.Conn
	certs []*x509.Certificate
}

type callerKey struct{}

// drainTimeout is how long a follower has to read the remaining data after its stream has ended.
const drainTimeout = 5 * time.Second

// maxConnsPerCluster is how many connections a cluster may have to this node if other clusters need some, too.
// It normally needs one. There may be more after a change of the leader, or if the network has lost
// connections.
const maxConnsPerCluster = 8

// Serve answers nodes of other clusters, until ctx ends. l must accept the TLS connections that have
// negotiated the protocol port.Mesh.
func (s *Exporter) Serve(ctx context.Context, l net.Listener) error {
	mux := http.NewServeMux()
	mux.Handle(varvev1connect.NewExportServiceHandler(s, connect.WithReadMaxBytes(middleware.MaxJoinBytes), connect.WithInterceptors(middleware.Stopping{Streams: context.Background()})))
	h := &http.Server{Handler: serving.LogPanics(mux, s.Logger), ReadHeaderTimeout: 10 * time.Second, IdleTimeout: 10 * time.Second}
	var open clients.Connections[string]
	h.ConnContext = func(ctx context.Context, c net.Conn) context.Context {
		if p, ok := c.(middleware.HiddenTLS); ok {
			if secure, ok := p.Conn.(*tls.Conn); ok {
				shown := secure.ConnectionState().PeerCertificates
				if x, err := s.clusterBy(shown); err == nil {
					open.Add(c, x.Name, maxConnsPerCluster*len(slices.Collect(s.Log.View().RemoteClusters())))
				}
				return context.WithValue(ctx, callerKey{}, caller{c, shown})
			}
		}
		return ctx
	}
	h.ConnState = func(c net.Conn, state http.ConnState) {
		if state == http.StateClosed {
			open.Remove(c)
		}
	}
	return serving.ServeHTTP(ctx, h, middleware.HideTLS(l))
}

// CheckCluster returns nil if the certificates belong to a node of a connected cluster.
func (s *Exporter) CheckCluster(shown []*x509.Certificate) error {
	_, err := s.clusterBy(shown)
	return err
}

func (s *Exporter) clusterBy(shown []*x509.Certificate) (*fsm.Cluster, error) {
	err := errors.New("no cluster is connected")
	for x := range s.Log.View().RemoteClusters() {
		if err = trust.CheckNodeOf(shown, x.Authority); err == nil {
			return x, nil
		}
	}
	return nil, access.Denied("this node does not belong to a connected cluster: %w", err)
}

// exportPause is the shortest time between two messages, so that changes under load are sent together.
const exportPause = 10 * time.Millisecond

// Follow implements ExportService.
func (s *Exporter) Follow(ctx context.Context, req *connect.Request[varvev1.FollowClusterRequest], stream *connect.ServerStream[varvev1.FollowClusterResponse]) error {
	from, _ := ctx.Value(callerKey{}).(caller)
	to, err := s.clusterBy(from.certs)
	if err != nil {
		return err
	}
	ctx, end := s.followers.begin(ctx, to.Name)
	defer end()
	// If a follower reads nothing, its unsent data would use memory, even after it has opened another stream.
	// So set a time limit for writing.
	defer context.AfterFunc(ctx, func() { _ = from.SetWriteDeadline(time.Now().Add(drainTimeout)) })()
	if err := s.followers.wait(ctx, to.Name); err != nil {
		return err
	}
	otherPast, err := s.hasDiverged(ctx, req.Msg)
	if err != nil {
		return err
	}
	sign := time.NewTicker(mesh.HeartbeatInterval)
	defer sign.Stop()
	var was fsm.View
	for begins := true; ; {
		// A node that is cut off from its own cluster must not report old data.
		if err := s.Members.Current(); err != nil {
			return connect.NewError(connect.CodeUnavailable, err)
		}
		changed := s.Members.Changed()
		is := s.Log.View()
		now, ok := is.RemoteCluster(to.Name)
		if !ok {
			return access.Denied("the clusters are not connected any more")
		}
		// The follower learns of another CA only in a handshake, and so does this node.
		own, _ := s.Members.Authorities()
		if shown := req.Msg.ShownAuthorities; len(shown) > 0 && !bytes.Equal(shown, own) || !bytes.Equal(now.Authority, to.Authority) {
			return connect.NewError(connect.CodeUnavailable, errors.New("the CA of one of the clusters has changed"))
		}
		pieces, follows := []*eventpb.ClusterChanged(nil), false
		if !begins && slices.Equal(now.Namespaces, to.Namespaces) {
			pieces, follows = mesh.ExportChanges(was, is, now)
		}
		if !follows {
			pieces, begins = mesh.ExportAll(is, now), true
		}
		for i, p := range pieces {
			m := &varvev1.FollowClusterResponse{Changed: p, Begins: begins && i == 0, Complete: begins && i == len(pieces)-1, SentUnixNs: time.Now().UnixNano()}
			if m.Begins {
				m.OtherPast, m.TrustedAuthorities = otherPast, now.Authority
			}
			if err := stream.Send(m); err != nil {
				return err
			}
		}
		was, to, begins, otherPast = is, now, false, false
		if !timing.Sleep(ctx, exportPause) {
			return context.Cause(ctx)
		}
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-changed:
		case <-sign.C:
			chain := is.Chain()
			alive := &varvev1.FollowClusterResponse{Changed: &eventpb.ClusterChanged{Revision: uint64(is.Revision()), Chain: chain[:]}, SentUnixNs: time.Now().UnixNano()}
			if err := stream.Send(alive); err != nil {
				return err
			}
		}
	}
}

// followers allows each connected cluster one stream at a time.
type followers struct {
	mu      sync.Mutex
	streams map[string]*context.CancelCauseFunc
	next    map[string]time.Time // when a cluster may begin again after too many attempts
}

// For each new stream, a cluster gets all data again. It may open streamBurst streams in a row, and then one
// in each period of streamRefillInterval.
const (
	streamBurst          = 10
	streamRefillInterval = 2 * time.Second
)

// wait delays a cluster that opens new streams again and again.
func (f *followers) wait(ctx context.Context, cluster string) error {
	f.mu.Lock()
	if f.next == nil {
		f.next = map[string]time.Time{}
	}
	now := time.Now()
	next := f.next[cluster]
	if earliest := now.Add(-streamBurst * streamRefillInterval); next.Before(earliest) {
		next = earliest
	}
	f.next[cluster] = next.Add(streamRefillInterval)
	if latest := now.Add(streamRefillInterval); latest.Before(f.next[cluster]) {
		f.next[cluster] = latest // only one call of a cluster waits at a time, since begin ends the others
	}
	f.mu.Unlock()
	if !timing.Sleep(ctx, time.Until(next)) {
		return context.Cause(ctx)
	}
	return nil
}

// begin registers a new stream of a cluster and ends its old one. The other cluster may have a new leader, or
// the network may have lost the old connection. The caller must call end.
func (f *followers) begin(ctx context.Context, cluster string) (_ context.Context, end func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	f.mu.Lock()
	defer f.mu.Unlock()
	if old := f.streams[cluster]; old != nil {
		(*old)(connect.NewError(connect.CodeAborted, fmt.Errorf("cluster %s has opened a new stream, and only one at a time is allowed", cluster)))
	}
	if f.streams == nil {
		f.streams = map[string]*context.CancelCauseFunc{}
	}
	f.streams[cluster] = &cancel
	return ctx, func() {
		cancel(nil)
		f.mu.Lock()
		defer f.mu.Unlock()
		if f.streams[cluster] == &cancel {
			delete(f.streams, cluster)
		}
	}
}

// hasDiverged returns whether the follower has seen another history of this log: a revision that does not exist, or
// another chain value. It returns an error if this node's log is too short to compare, and the leader's may not be.
func (s *Exporter) hasDiverged(ctx context.Context, known *varvev1.FollowClusterRequest) (bool, error) {
	if known.Revision == 0 {
		return false, nil
	}
	revision := log.Revision(known.Revision)
	wait, cancel := context.WithTimeout(ctx, membership.LeaderTimeout) // the follower tries again, also at other nodes
	defer cancel()
	if err := s.States.AwaitRevision(wait, "revision", revision); err != nil {
		return false, err
	}
	if s.Log.View().Revision() < revision {
		return true, nil
	}
	chain, err := s.Past.ChainAt(ctx, revision)
	// A record that retention has removed, or that is damaged, proves nothing.
	return err == nil && !bytes.Equal(chain[:], known.Chain), ctx.Err()
}
