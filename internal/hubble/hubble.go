// Package hubble implements the API of Hubble with varve's flow record, so that `hubble status` and `hubble
// observe` work unchanged. It answers for the whole cluster: it also asks the other nodes, and names those
// that do not answer. One flow of varve includes all equal flows within some seconds. Their number is in the
// fields aggregate and summary.
package hubble

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/varve-net/varve/api/hubble/observer"
	"github.com/varve-net/varve/api/hubble/observer/observerconnect"
	"github.com/varve-net/varve/api/hubble/peer"
	"github.com/varve-net/varve/api/hubble/peer/peerconnect"
	"github.com/varve-net/varve/api/hubble/relay"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/log"
)

// HealthName is the name of the service in gRPC's health protocol.
const HealthName = "hubble.server.Observer"

// Config has the settings and data sources of a Service.
type Config struct {
	Cluster, Node, Version string
	Started                time.Time
	Flows                  *flows.Store
	View                   func() fsm.View
	Log                    log.Reader
	// Names, if set, returns the names for this node's flows from a time on. Without it a destination has its DNS name
	// only while the View has it.
	Names func(ctx context.Context, fromNS int64, view fsm.View) (*flows.Names, error)
	// RemoteNodes returns the other nodes to ask for a call. It returns none if the call came from another node.
	RemoteNodes func(context.Context) []RemoteNode
	// CalledByNode, if set, reports whether a call came from another node.
	CalledByNode func(context.Context) bool
}

// RemoteNode is another node of the cluster, with a client for its Hubble API.
type RemoteNode struct {
	Name   string
	Client observerconnect.ObserverClient
}

// Service answers observer.Observer and peer.Peer.
type Service struct {
	observerconnect.UnimplementedObserverHandler
	Config
}

var (
	_ observerconnect.ObserverHandler = (*Service)(nil)
	_ peerconnect.PeerHandler         = (*Service)(nil)
)

// Handle registers both services with a mux.
func (s *Service) Handle(mux *http.ServeMux, opts ...connect.HandlerOption) {
	mux.Handle(observerconnect.NewObserverHandler(s, opts...))
	mux.Handle(peerconnect.NewPeerHandler(s, opts...))
}

// askRemoteNodes asks all other nodes at the same time.
func (s *Service) askRemoteNodes(ctx context.Context, ask func(context.Context, RemoteNode) error) (answered, silent []string) {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()
	var mu sync.Mutex
	var asked sync.WaitGroup
	for _, o := range s.RemoteNodes(ctx) {
		asked.Go(func() {
			err := ask(ctx, o)
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				silent = append(silent, o.Name)
			} else {
				answered = append(answered, o.Name)
			}
		})
	}
	asked.Wait()
	slices.Sort(silent)
	return answered, silent
}

// ServerStatus implements observer.Observer.
func (s *Service) ServerStatus(ctx context.Context, _ *connect.Request[observer.ServerStatusRequest]) (*connect.Response[observer.ServerStatusResponse], error) {
	own := s.node()
	out := &observer.ServerStatusResponse{
		NumFlows: own.NumFlows, MaxFlows: own.MaxFlows, SeenFlows: own.SeenFlows, UptimeNs: own.UptimeNs, Version: "varve " + s.Version,
	}
	rate := float64(own.SeenFlows) / max(1, time.Since(s.Started).Seconds())
	var mu sync.Mutex
	answered, silent := s.askRemoteNodes(ctx, func(ctx context.Context, o RemoteNode) error {
		more, err := o.Client.ServerStatus(ctx, connect.NewRequest(&observer.ServerStatusRequest{}))
		if err != nil {
			return err
		}
		mu.Lock()
		defer mu.Unlock()
		out.NumFlows += more.Msg.NumFlows
		out.MaxFlows += more.Msg.MaxFlows
		out.SeenFlows += more.Msg.SeenFlows
		rate += more.Msg.FlowsRate
		return nil
	})
	out.FlowsRate, out.UnavailableNodes = rate, silent
	out.NumConnectedNodes = wrapperspb.UInt32(uint32(len(answered) + 1))
	out.NumUnavailableNodes = wrapperspb.UInt32(uint32(len(silent)))
	return connect.NewResponse(out), nil
}

// node returns the status of this node.
func (s *Service) node() *observer.Node {
	st := s.Flows.Stats()
	n := &observer.Node{
		Name: s.Cluster + "/" + s.Node, Version: s.Version, State: relay.NodeState_NODE_CONNECTED, UptimeNs: uint64(time.Since(s.Started)),
		NumFlows: uint64(st.Flows), SeenFlows: st.Observed,
	}
	// The record has a limit in bytes. Estimate the largest number of flows from their average size.
	if n.MaxFlows = n.NumFlows; st.Bytes > 0 {
		n.MaxFlows = max(n.NumFlows, uint64(float64(st.Flows)*float64(s.Flows.MaxBytes)/float64(st.Bytes)))
	}
	return n
}

// GetNodes implements observer.Observer.
func (s *Service) GetNodes(ctx context.Context, _ *connect.Request[observer.GetNodesRequest]) (*connect.Response[observer.GetNodesResponse], error) {
	out := &observer.GetNodesResponse{Nodes: []*observer.Node{s.node()}}
	var mu sync.Mutex
	_, silent := s.askRemoteNodes(ctx, func(ctx context.Context, o RemoteNode) error {
		more, err := o.Client.GetNodes(ctx, connect.NewRequest(&observer.GetNodesRequest{}))
		if err != nil {
			return err
		}
		mu.Lock()
		defer mu.Unlock()
		out.Nodes = append(out.Nodes, more.Msg.Nodes...)
		return nil
	})
	for _, name := range silent {
		out.Nodes = append(out.Nodes, &observer.Node{Name: s.Cluster + "/" + name, State: relay.NodeState_NODE_UNAVAILABLE})
	}
	for _, n := range out.Nodes {
		if known, ok := s.View().Node(strings.TrimPrefix(n.Name, s.Cluster+"/")); ok {
			n.Address, n.Tls = known.PeerAddress, &observer.TLS{Enabled: known.PeerAddress != ""}
		}
	}
	slices.SortFunc(out.Nodes, func(a, b *observer.Node) int { return strings.Compare(a.Name, b.Name) })
	return connect.NewResponse(out), nil
}

// GetNamespaces implements observer.Observer.
func (s *Service) GetNamespaces(context.Context, *connect.Request[observer.GetNamespacesRequest]) (*connect.Response[observer.GetNamespacesResponse], error) {
	out := new(observer.GetNamespacesResponse)
	var last string
	for e := range s.View().Endpoints() {
		if e.Ref.Namespace != last {
			last = e.Ref.Namespace
			out.Namespaces = append(out.Namespaces, &observer.Namespace{Cluster: s.Cluster, Namespace: last})
		}
	}
	return connect.NewResponse(out), nil
}

// errNoEvents is the answer to calls for events that only Cilium's agent has.
var errNoEvents = connect.NewError(connect.CodeUnimplemented, errors.New("varve has no such events: `varve log tail --follow` shows what changes, and `varve monitor` what the kernel reports"))

// GetAgentEvents implements observer.Observer.
func (s *Service) GetAgentEvents(context.Context, *connect.Request[observer.GetAgentEventsRequest], *connect.ServerStream[observer.GetAgentEventsResponse]) error {
	return errNoEvents
}

// GetDebugEvents implements observer.Observer.
func (s *Service) GetDebugEvents(context.Context, *connect.Request[observer.GetDebugEventsRequest], *connect.ServerStream[observer.GetDebugEventsResponse]) error {
	return errNoEvents
}

// Notify implements peer.Peer.
func (s *Service) Notify(ctx context.Context, _ *connect.Request[peer.NotifyRequest], stream *connect.ServerStream[peer.ChangeNotification]) error {
	known := map[string]string{}
	tell := func(view fsm.View) error {
		there := map[string]bool{}
		for n := range view.Nodes() {
			if n.Left {
				continue
			}
			there[n.Name] = true
			was, ok := known[n.Name]
			if ok && was == n.PeerAddress {
				continue
			}
			known[n.Name] = n.PeerAddress
			change := peer.ChangeNotificationType_PEER_ADDED
			if ok {
				change = peer.ChangeNotificationType_PEER_UPDATED
			}
			if err := stream.Send(s.notification(n.Name, n.PeerAddress, change)); err != nil {
				return err
			}
		}
		for name, address := range known {
			if !there[name] {
				delete(known, name)
				if err := stream.Send(s.notification(name, address, peer.ChangeNotificationType_PEER_DELETED)); err != nil {
					return err
				}
			}
		}
		return nil
	}
	view := s.View()
	if err := tell(view); err != nil {
		return err
	}
	return s.Log.Subscribe(ctx, view.Revision(), func(r log.Record) error {
		if !strings.HasPrefix(string(log.PeekStream(r.Event)), "node/") {
			return nil
		}
		return tell(s.View())
	})
}

func (s *Service) notification(name, address string, change peer.ChangeNotificationType) *peer.ChangeNotification {
	return &peer.ChangeNotification{Name: s.Cluster + "/" + name, Address: address, Type: change}
}
