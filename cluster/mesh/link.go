package mesh

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/cluster/trust"
	"github.com/varve-net/varve/cluster/upgrade"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/x/decodedsize"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// link follows one cluster.
type link struct {
	*Mesh
	to     *fsm.Cluster
	ended  chan struct{}
	weight Weight // guarded by Mesh.mu
	pace   rateLimiter

	mu     sync.Mutex
	status Status
}

func (l *link) run(ctx context.Context) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		select {
		case <-l.ended:
			cancel()
		case <-ctx.Done():
		}
	}()
	var watching sync.WaitGroup
	defer watching.Wait()
	watching.Go(func() { l.watch(ctx) })
	backoff := timing.Backoff{First: retryAfter, Max: maxRetry}
	for {
		began := time.Now()
		err := l.follow(ctx)
		if ctx.Err() != nil {
			return
		}
		if errors.Is(err, errUpgraded) {
			backoff.Next() // the attempt counts, but no pause follows it
			continue
		}
		text := problem(err)
		l.set(func(s *Status) { s.State, s.Problems = StateUnreachable, []string{text} })
		l.Logger.Warn("another cluster cannot be followed at the moment; it is tried again", "cluster", l.to.Name, "error", text)
		if time.Since(began) > maxRetry {
			backoff.Reset()
		}
		pause := backoff.Next()
		if !timing.Sleep(ctx, pause/2+rand.N(pause)) {
			return
		}
	}
}

func problem(err error) string {
	if refused, ok := errors.AsType[*net.OpError](err); ok && refused.Op == "remote error" {
		if strings.Contains(refused.Error(), "no application protocol") { // crypto/tls has no type for alerts that it receives
			return "a node of the other cluster does not serve other clusters yet; it is probably starting"
		}
		return "the other cluster does not know this one; was it disconnected there? (" + refused.Error() + ")"
	}
	if errors.Is(err, trust.ErrOtherAuthority) {
		return "another cluster answers at its address, with certificates of another authority; if that is its successor, disconnect the old cluster and connect the new one"
	}
	text := err.Error()
	if refused, ok := errors.AsType[*connect.Error](err); ok {
		text = refused.Message()
	}
	return strings.ToValidUTF8(text[:min(len(text), maxErrorText)], "")
}

func (l *link) set(change func(*Status)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	change(&l.status)
}

// watch records in the log when the cluster has been silent for too long.
func (l *link) watch(ctx context.Context) {
	t := time.NewTicker(min(pollEvery, l.Staleness/4+time.Millisecond))
	defer t.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-t.C:
		}
		if x, ok := l.Log.View().RemoteCluster(l.to.Name); ok && !x.Silent && l.isStale() {
			l.recordSilence(ctx, true)
		}
	}
}

// isStale returns whether nothing has come for so long that the backends of the cluster no longer count.
func (l *link) isStale() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return time.Since(l.status.Heard) > l.Staleness
}

// recordSilence appends an event which says that the cluster is silent, or answers again.
func (l *link) recordSilence(ctx context.Context, silent bool) {
	if err := l.append(ctx, &eventpb.Event{Payload: &eventpb.Event_ClusterChecked{ClusterChecked: &eventpb.ClusterChecked{Name: l.to.Name, Silent: silent}}}); err != nil {
		return // the next check tries again
	}
	if silent {
		l.Logger.Warn("another cluster is silent; its backends get connections only if there are no others", "cluster", l.to.Name, "for", l.Staleness)
	} else {
		l.Logger.Info("another cluster answers again", "cluster", l.to.Name)
	}
}

func (l *link) append(ctx context.Context, e *eventpb.Event) error {
	e.Actor = &eventpb.Actor{Role: eventpb.Role_ROLE_ADMIN, Name: "cluster:" + l.to.Name}
	e.Origin = &eventpb.Origin{Cluster: l.Cluster, Node: l.Node}
	_, err := log.AppendOne(ctx, l.Log, e)
	return err
}

// errUpgraded ends a connection, so that the next one brings the fields that have waited for the finish of an upgrade.
var errUpgraded = errors.New("this cluster has finished an upgrade")

// follow receives the cluster's changes until the connection ends.
func (l *link) follow(ctx context.Context) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	c, err := l.dial(ctx)
	if err != nil {
		return err
	}
	defer c.Close()
	shown := trust.ShownAuthorities(c.ConnectionState().PeerCertificates)
	if next := trust.NextAuthorities(shown, l.to.Authority); !bytes.Equal(next, l.to.Authority) {
		return l.followRotation(ctx, next)
	}
	defer context.AfterFunc(ctx, func() { c.Close() })()
	deaf := time.AfterFunc(idleTimeout, func() { cancel(fmt.Errorf("no data for %s", idleTimeout)) })
	defer deaf.Stop()

	once := &http.Transport{DialTLSContext: func(context.Context, string, string) (net.Conn, error) { return c, nil }, DisableKeepAlives: true}
	f := follower{link: l, ahead: math.MaxInt64}
	// No compression: most messages are short, and take longer to compress than to send. A compressed message
	// could also be a thousand times as large as it looks.
	client := varvev1connect.NewExportServiceClient(&http.Client{Transport: once}, "https://cluster",
		connect.WithReadMaxBytes(maxMessage), connect.WithCodec(knownFields{&f.received}), connect.WithAcceptCompression("gzip", nil, nil))
	known := &varvev1.FollowClusterRequest{ShownAuthorities: shown}
	if x, ok := l.Log.View().RemoteCluster(l.to.Name); ok && x.RemoteRevision > 0 {
		known.Revision, known.Chain = uint64(x.RemoteRevision), x.RemoteChain[:]
	}
	stream, err := client.Follow(ctx, connect.NewRequest(known))
	if err != nil {
		return cmp.Or(context.Cause(ctx), err)
	}
	defer stream.Close()
	began := l.Log.View().FinishedUpgrade().Revision
	for stream.Receive() {
		deaf.Stop() // handling a large message may take longer than idleTimeout
		view := l.Log.View()
		if view.FinishedUpgrade().Revision != began {
			return errUpgraded
		}
		upgrade.Trim(view, stream.Msg().Changed) // as the previous release would, with knownFields
		if err := f.handle(ctx, stream.Msg()); err != nil {
			return err
		}
		deaf.Reset(idleTimeout)
	}
	return cmp.Or(context.Cause(ctx), stream.Err(), errors.New("the other cluster closed the connection"))
}

// followRotation records the CAs that the cluster has now, and waits until a new link replaces this one.
func (l *link) followRotation(ctx context.Context, authorities []byte) error {
	view := l.Log.View()
	x, ok := view.RemoteCluster(l.to.Name)
	if ok && x.Created == l.to.Created && bytes.Equal(x.Authority, l.to.Authority) {
		next := x.PB()
		next.Authority, next.ReplacesAuthority = authorities, x.Authority
		known := uint64(view.StreamRevision("clustermesh/" + x.Name))
		if err := l.append(ctx, &eventpb.Event{ExpectedRevision: &known, Payload: &eventpb.Event_ClusterConnected{ClusterConnected: next}}); err != nil {
			return fmt.Errorf("its new CA cannot be recorded: %w", err)
		}
	}
	return cmp.Or(wait(ctx, idleTimeout), errors.New("its CA has changed"))
}

// knownFields is a codec that drops fields of later versions, because this cluster's log could not store
// them. It refuses a message above [decodedsize.MaxBytes].
type knownFields struct{ received *int }

func (knownFields) Name() string { return "proto" }

func (knownFields) Marshal(m any) ([]byte, error) {
	return proto.Marshal(m.(proto.Message)) //nolint:forcetypeassert // messages of connect clients are
}

func (c knownFields) Unmarshal(b []byte, m any) error {
	*c.received = len(b)
	message := m.(proto.Message) //nolint:forcetypeassert // likewise
	if err := decodedsize.CheckBinary(b, message); err != nil {
		return err
	}
	return proto.UnmarshalOptions{DiscardUnknown: true}.Unmarshal(b, message)
}

// dial connects to any node of the cluster. It does not wait for a node that does not answer before it tries
// others.
func (l *link) dial(ctx context.Context) (*tls.Conn, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type result struct {
		*tls.Conn
		err error
	}
	addresses := l.addresses()
	results := make(chan result, len(addresses))
	var errs []error
	for next := 0; len(errs) < len(addresses); {
		var more <-chan time.Time
		if next < len(addresses) {
			more = time.After(dialNext)
			if next == len(errs) { // no dial is in progress
				more = time.After(0)
			}
		}
		select {
		case <-more:
			go func(address string) {
				c, err := l.Dial(ctx, address, l.to.Authority)
				results <- result{c, err}
			}(addresses[next])
			next++
		case r := <-results:
			if r.err != nil {
				errs = append(errs, r.err)
				continue
			}
			go func(others int) {
				for range others {
					if r := <-results; r.err == nil {
						r.Close()
					}
				}
			}(next - len(errs) - 1)
			return r.Conn, nil
		}
	}
	return nil, errors.Join(errs...)
}

// addresses returns first the addresses that the cluster named when it was connected, in random order, and
// then those of some of its current nodes, because all the old ones may have been replaced.
func (l *link) addresses() []string {
	all := slices.Clone(l.to.Addresses)
	rand.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
	var nodes []string
	for n := range l.Log.View().AllNodes() {
		if n.Cluster() == l.to.Name && len(n.TunnelAddresses) > 0 {
			if a := net.JoinHostPort(n.TunnelAddresses[0].String(), trust.Port); !slices.Contains(all, a) {
				nodes = append(nodes, a)
			}
		}
	}
	rand.Shuffle(len(nodes), func(i, j int) { nodes[i], nodes[j] = nodes[j], nodes[i] })
	return append(all, nodes[:min(len(nodes), maxOtherNodes)]...)
}

// follower is the state of a link while it is connected.
type follower struct {
	*link
	mirror   *mirror
	complete bool
	offered  time.Time // when all objects were last compared with the log
	received int       // bytes of the last message
	revision uint64    // of the last message
	past     []string  // a problem that stays until the next connection
	refused  []string
	// ahead is the smallest difference between the times of sending and receiving a message. It is the
	// difference between the clocks plus the time that the network needs.
	ahead time.Duration
}

// lag returns the delay of a message, without the time that the network needs.
func (f *follower) lag(m *varvev1.FollowClusterResponse) time.Duration {
	if m.SentUnixNs == 0 {
		return 0 // older versions do not send the time
	}
	took := time.Since(time.Unix(0, m.SentUnixNs))
	f.ahead = min(f.ahead, took)
	return took - f.ahead
}

func (f *follower) handle(ctx context.Context, m *varvev1.FollowClusterResponse) error {
	f.lag(m)
	if len(m.TrustedAuthorities) > 0 {
		f.set(func(s *Status) { s.Trusts = m.TrustedAuthorities })
	}
	if m.Begins {
		f.mirror, f.complete, f.past = newMirror(), false, nil
		if m.OtherPast {
			f.past = []string{"its past has changed, probably because it was restored from a backup; its current state is used"}
			f.Logger.Warn("the past of another cluster has changed; was it restored from a backup?", "cluster", f.to.Name)
		}
	}
	if f.mirror == nil || m.Changed == nil || len(m.Changed.Chain) != len(log.Hash{}) {
		return errors.New("the other cluster has sent an invalid message")
	}
	if m.Changed.Revision < f.revision {
		return fmt.Errorf("the other cluster went back from revision %d to %d while it was followed", f.revision, m.Changed.Revision)
	}
	f.revision = m.Changed.Revision
	touched, err := f.mirror.apply(m.Changed, f.to.OwnName, f.to.Name)
	if err != nil {
		return err
	}
	if err := f.admit(f.link, f.mirror.weight); err != nil {
		return err
	}
	f.complete = f.complete || m.Complete
	f.set(func(s *Status) { s.Heard = time.Now() })
	said := 1 + f.received/bytesPerCost
	if m.Complete {
		said += fullSyncCost + f.mirror.count()/fullSyncObjectsPerCost
	}
	if err := f.slowDown(ctx, m, said); err != nil {
		return err
	}
	if !f.complete {
		return nil // missing objects may be in the next messages
	}
	view := f.Log.View()
	x, ok := view.RemoteCluster(f.to.Name)
	if !ok {
		return errors.New("the cluster was disconnected")
	}
	pause := retryRefusedEvery
	if len(f.refused) == 0 {
		pause = timing.Paced(pause, view.Sizes().Endpoints+f.mirror.count())
	}
	whole := m.Complete || time.Since(f.offered) > pause
	if whole {
		touched, f.offered = f.mirror.everything(view, f.to.Name), time.Now()
	}
	identities := view.RemoteIdentities()
	for _, c := range f.mirror.difference(view, f.to.Name, touched) {
		c.Name, c.Revision, c.Chain = f.to.Name, m.Changed.Revision, m.Changed.Chain
		if err := f.append(ctx, &eventpb.Event{Payload: &eventpb.Event_ClusterChanged{ClusterChanged: c}}); err != nil {
			return fmt.Errorf("its changes cannot be recorded: %w", err)
		}
		objects := len(c.Endpoints) + len(c.Nodes) + len(c.Backends)
		if err := wait(ctx, appendPause+time.Duration(objects)*appendPausePerObject); err != nil {
			return err
		}
		now := f.Log.View().RemoteIdentities()
		if err := f.slowDown(ctx, m, max(objects, c.SizeVT()/objectBytes)+identityCost*max(0, now-identities)); err != nil {
			return err
		}
		identities = now
	}
	if x.Silent && !f.isStale() { // it may have become silent again while its changes were appended
		f.recordSilence(ctx, false)
	}
	if refused := []string(nil); whole || !isEmpty(m.Changed) {
		if refused = f.mirror.refused(f.Log.View(), x, touched); whole || len(refused) > 0 {
			f.refused = refused
		}
	}
	f.set(func(s *Status) {
		s.State, s.Lag, s.Revision, s.Problems = StateWell, f.lag(m), log.Revision(m.Changed.Revision), slices.Concat(f.past, f.refused)
	})
	return nil
}

func wait(ctx context.Context, d time.Duration) error {
	if !timing.Sleep(ctx, d) {
		return context.Cause(ctx)
	}
	return nil
}
