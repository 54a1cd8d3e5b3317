package intake

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/varve-net/varve/api/hubble/observer"
	"github.com/varve-net/varve/api/hubble/observer/observerconnect"
	"github.com/varve-net/varve/api/hubble/relay"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/x/timing"
)

const (
	// retryPause is the time between two attempts to connect.
	retryPause = 2 * time.Second
	// recordEvery is how often the connections that are due are recorded.
	recordEvery = 250 * time.Millisecond
	// probeEvery is how often the relay is asked for its status, and how long the answer may take. A server of gRPC ends
	// a connection that pings more often than every five minutes.
	probeEvery = 10 * time.Second
	// maxDelay is how old a flow can be when it arrives. An older one is from a node with a wrong clock.
	maxDelay = time.Minute
	// keptViews is how many recent states name the ends of flows.
	keptViews = 128
)

// Relay is the part that follows the flows of Hubble Relay.
type Relay struct {
	Address Address
	Log     Log
	Cluster string
	Store   *flows.Store
	Logger  *slog.Logger
	// MeshName returns the cluster's name in Cilium, or "". It may be nil.
	MeshName func() string

	connected atomic.Bool
	lost      atomic.Uint64
	messages  atomic.Uint64

	mu       sync.Mutex
	in       *intake
	views    []fsm.View // the oldest first
	err      error      // why it is not connected
	missing  map[string]bool
	received uint64
	retimed  uint64 // how many of them had a wrong time
	bad      badFlows
}

// Blind is for [flows.Config].
func (r *Relay) Blind() bool { return !r.connected.Load() }

// Lost is for [flows.Config]. A node that the relay does not reach loses at least one event in each block.
func (r *Relay) Lost() (uint64, error) { return r.lost.Load(), nil }

// Run follows the relay until ctx ends.
func (r *Relay) Run(ctx context.Context) {
	names := newNames(r.Log, r.Cluster)
	r.mu.Lock()
	r.in, r.views = newIntake(r.Store.Observe, r.viewsAt, names), []fsm.View{r.Log.View()}
	r.in.meshName = r.MeshName
	r.mu.Unlock()
	var running sync.WaitGroup
	running.Go(func() { r.keepViews(ctx) })
	running.Go(func() {
		for range timing.Every(ctx, recordEvery) {
			r.record(ctx)
			if err := names.write(ctx); err != nil && ctx.Err() == nil {
				r.Logger.Warn("the log lacks some DNS names from Hubble", "error", err)
			}
		}
	})
	for pause := time.Duration(0); timing.Sleep(ctx, pause); pause = retryPause {
		err := r.follow(ctx)
		r.mu.Lock()
		r.in.finish(ctx)
		r.mu.Unlock()
		if ctx.Err() == nil {
			r.disconnect(err)
		}
	}
	running.Wait()
}

func (r *Relay) record(ctx context.Context) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.in.record(ctx, time.Now().UnixNano())
	// A relay reports a removed node as an error, and never as gone.
	view := r.Log.View()
	maps.DeleteFunc(r.missing, func(name string, _ bool) bool {
		cluster, node := splitNode(name)
		n, known := view.Node(node)
		own := r.in.ownName(name)
		isForeign := cluster != "" && own != "" && cluster != own
		return isForeign || (known && n.Left)
	})
	if len(r.missing) > 0 {
		r.lost.Add(1)
	}
}

func (r *Relay) disconnect(err error) {
	if r.connected.Load() {
		r.Store.Interrupt()
		r.connected.Store(false)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.err == nil {
		r.Logger.Warn("no flows arrive from Hubble, so the flow record has a gap", "address", r.Address.Server, "error", err)
	}
	r.err, r.missing = err, nil
}

// follow reads flows until the stream ends. It returns why.
func (r *Relay) follow(ctx context.Context) error {
	transport, url, err := transportTo(r.Address)
	if err != nil {
		return err
	}
	defer transport.CloseIdleConnections()
	client := observerconnect.NewObserverClient(&http.Client{Transport: transport}, url, connect.WithGRPC(), connect.WithReadMaxBytes(maxLine))
	probe := func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, probeEvery)
		defer cancel()
		_, err := client.ServerStatus(ctx, connect.NewRequest(new(observer.ServerStatusRequest)))
		return err
	}
	if err := probe(ctx); err != nil { // a quiet stream has no headers
		return err
	}
	var probing sync.WaitGroup
	defer probing.Wait()
	ctx, end := context.WithCancelCause(ctx)
	defer end(nil)
	probing.Go(func() {
		var before uint64
		for timing.Sleep(ctx, probeEvery) {
			quiet := r.messages.Load() == before
			before = r.messages.Load()
			if quiet && connect.CodeOf(probe(ctx)) == connect.CodeDeadlineExceeded {
				end(errors.New("the relay does not answer"))
			}
		}
	})
	r.Store.Interrupt()
	r.connected.Store(true)
	r.mu.Lock()
	r.err = nil
	r.mu.Unlock()
	stream, err := client.GetFlows(ctx, connect.NewRequest(&observer.GetFlowsRequest{Follow: true}))
	if err != nil {
		return cmp.Or(context.Cause(ctx), err)
	}
	defer stream.Close()
	for stream.Receive() {
		r.messages.Add(1)
		r.take(stream.Msg())
	}
	return cmp.Or(context.Cause(ctx), stream.Err(), errors.New("the server has ended the stream"))
}

func (r *Relay) take(m *observer.GetFlowsResponse) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if lost := m.GetLostEvents(); lost != nil {
		r.lost.Add(max(1, lost.GetNumEventsLost()))
	}
	for _, node := range m.GetNodeStatus().GetNodeNames() {
		delete(r.missing, node)
		if state := m.GetNodeStatus().GetStateChange(); state == relay.NodeState_NODE_UNAVAILABLE || state == relay.NodeState_NODE_ERROR {
			r.missing = withKey(r.missing, node)
		}
	}
	if f := m.GetFlow(); f != nil {
		r.received++
		delete(r.missing, m.GetNodeName())
		age := time.Since(f.GetTime().AsTime())
		if f.Time != nil && (age < -time.Second || age > maxDelay) {
			f.Time = timestamppb.Now()
			r.retimed++
		}
		if err := r.in.add(f, time.Now().UnixNano()); err != nil {
			r.bad.add(fmt.Sprintf("from node %.80q", m.GetNodeName()), err)
			r.lost.Add(1)
		}
	}
}

func withKey(set map[string]bool, key string) map[string]bool {
	if set == nil {
		set = map[string]bool{}
	}
	set[key] = true
	return set
}

// keepViews remembers the recent states until ctx ends.
func (r *Relay) keepViews(ctx context.Context) {
	for {
		changed, view := r.Log.Changed(), r.Log.View()
		r.mu.Lock()
		oldNS := time.Now().Add(-podWithin - 2*settleTime).UnixNano()
		for len(r.views) >= keptViews || (len(r.views) > 1 && r.views[1].TimeNS() < oldNS) {
			r.views = slices.Delete(r.views, 0, 1)
		}
		r.views = append(r.views, view)
		r.mu.Unlock()
		select {
		case <-ctx.Done():
			return
		case <-changed:
			timing.Sleep(ctx, 20*time.Millisecond)
		}
	}
}

// viewsAt is for an intake. The caller must hold the lock.
func (r *Relay) viewsAt(_ context.Context, ns int64) []fsm.View {
	i := len(r.views) - 1
	for i > 0 && r.views[i].TimeNS() > ns {
		i--
	}
	return r.views[i:]
}

// Check is a check of `varve status`.
func (r *Relay) Check(context.Context) (string, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case r.Blind():
		return "", fmt.Errorf("no flows arrive from %s: %w", r.Address.Server, cmp.Or(r.err, errors.New("not connected yet")))
	case len(r.missing) > 0:
		missing := slices.Sorted(maps.Keys(r.missing))
		return "", fmt.Errorf("the relay lacks the flows of %d nodes, such as %.80q", len(missing), missing[0])
	}
	text := fmt.Sprintf("%d flows from %s%s%s", r.received, r.Address.Server, r.bad.String(), r.in.describeDrops())
	if r.retimed > 0 {
		text += fmt.Sprintf("; %d have the time of their arrival, since a clock is wrong", r.retimed)
	}
	return text, nil
}

// transportTo returns a transport for gRPC, and the server's URL. It reads the files anew, since certificates are renewed.
func transportTo(a Address) (*http.Transport, string, error) {
	t := &http.Transport{Protocols: new(http.Protocols)}
	if path, ok := strings.CutPrefix(a.Server, "unix://"); ok {
		t.DialContext = func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "unix", path)
		}
		t.Protocols.SetUnencryptedHTTP2(true)
		return t, "http://hubble", nil
	}
	if !a.usesTLS() {
		t.Protocols.SetUnencryptedHTTP2(true)
		return t, "http://" + a.hostPort(), nil
	}
	t.Protocols.SetHTTP2(true)
	t.TLSClientConfig = &tls.Config{ServerName: a.ServerName, MinVersion: tls.VersionTLS12}
	if a.CAFile != "" {
		text, err := os.ReadFile(a.CAFile)
		if err != nil {
			return nil, "", fmt.Errorf("hubble-ca-file: %w", err)
		}
		t.TLSClientConfig.RootCAs = x509.NewCertPool()
		if !t.TLSClientConfig.RootCAs.AppendCertsFromPEM(text) {
			return nil, "", fmt.Errorf("hubble-ca-file: %s has no certificate in PEM", a.CAFile)
		}
	}
	if a.CertFile != "" {
		own, err := tls.LoadX509KeyPair(a.CertFile, a.KeyFile)
		if err != nil {
			return nil, "", fmt.Errorf("hubble-cert-file, hubble-key-file: %w", err)
		}
		t.TLSClientConfig.Certificates = []tls.Certificate{own}
	}
	return t, "https://" + a.hostPort(), nil
}

// Address says how to reach Hubble Relay.
type Address struct {
	// Server is HOST:PORT, tls://HOST:PORT or unix://PATH, as for Hubble's CLI.
	Server string
	// These are for TLS. Without a CAFile, the system's CAs count.
	CAFile, CertFile, KeyFile, ServerName string
}

func (a Address) usesTLS() bool { return strings.HasPrefix(a.Server, "tls://") }

func (a Address) hostPort() string { return strings.TrimPrefix(a.Server, "tls://") }

// Check refuses settings that cannot work. Its error names the flag.
func (a Address) Check() error {
	host, port, err := net.SplitHostPort(a.hostPort())
	hasHostAndPort := err == nil && host != "" && port != ""
	switch {
	case !a.usesTLS() && a != Address{Server: a.Server}:
		return errors.New("hubble: the settings for TLS have no effect; give tls://HOST:PORT")
	case a.Server == "", strings.HasPrefix(a.Server, "unix:///"):
		return nil
	case !hasHostAndPort || strings.Contains(a.hostPort(), "/"):
		return fmt.Errorf("hubble: %q; give HOST:PORT, tls://HOST:PORT or unix:///PATH", a.Server)
	case (a.CertFile == "") != (a.KeyFile == ""):
		return errors.New("hubble-cert-file, hubble-key-file: give both or none")
	}
	_, _, err = transportTo(a)
	return err
}
