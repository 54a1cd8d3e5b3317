package intake

import (
	"context"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/varve-net/varve/api/hubble/flow"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

const (
	// minNameLife is how long an address keeps its name after the last response or connection. Cilium keeps it while
	// a connection is open, which flows do not show.
	minNameLife = time.Hour
	// maxNames limits the addresses that are remembered for all pods.
	maxNames = 1 << 17
	// namesInGroup is how many events are appended together.
	namesInGroup = 256
)

// learned says that a pod knows an address by a name.
type learned struct {
	pod  fsm.EndpointRef
	name string
	addr netip.Addr
}

// names copies what pods have learned from DNS into the log, as their nodes would. It is safe for concurrent use.
type names struct {
	log     Log
	cluster string

	mu      sync.Mutex
	until   map[learned]time.Time
	pending map[learned]bool // true: open it
	swept   time.Time
}

func newNames(l Log, cluster string) *names {
	n := &names{log: l, cluster: cluster, until: map[learned]time.Time{}, pending: map[learned]bool{}, swept: time.Now()}
	for name := range l.View().Names() {
		for _, a := range name.Addresses {
			n.until[learned{name.Endpoint, name.Name, a.Addr}] = n.swept.Add(minNameLife)
		}
	}
	return n
}

func (n *names) addResponse(client end, response *flow.DNS) {
	asked := namesOf([]string{response.GetQuery()})
	for _, text := range response.GetIps() {
		if addr, err := netip.ParseAddr(text); err == nil && addr.IsGlobalUnicast() {
			n.add(client, asked, addr.Unmap().WithZone(""), time.Duration(response.GetTtl())*time.Second)
		}
	}
}

// add leaves out addresses inside the cluster, which no rule opens by name.
func (n *names) add(client end, all []string, addr netip.Addr, ttl time.Duration) {
	view := n.log.View()
	pod := fsm.ParseEndpointRef(client.pod)
	if e := endpointOf(view, client); e != nil {
		pod = e.Ref
	}
	if _, isPod := view.EndpointAt(addr); isPod || len(view.ServicesWithAddress(addr)) > 0 {
		return
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, name := range all {
		key := learned{pod, name, addr}
		if _, known := n.until[key]; known || len(n.until) < maxNames {
			n.until[key], n.pending[key] = time.Now().Add(max(ttl, minNameLife)), true
		}
	}
}

// take returns the changes since the last call.
func (n *names) take() map[learned]bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	if now := time.Now(); now.Sub(n.swept) >= time.Minute {
		n.swept = now
		for key, until := range n.until {
			if until.Before(now) {
				delete(n.until, key)
				n.pending[key] = false
			}
		}
	}
	changes := n.pending
	n.pending = map[learned]bool{}
	return changes
}

// write appends the changes that the log lacks. Those of a pod that it lacks are lost; the next flow with the name brings them again.
func (n *names) write(ctx context.Context) error {
	view := n.log.View()
	byNode := map[string][]*eventpb.DnsNames{}
	for key, open := range n.take() {
		e, ok := view.Endpoint(key.pod)
		if !ok || isOpen(view, key) == open {
			continue
		}
		name := &eventpb.DnsName{Name: key.name, Opened: [][]byte{key.addr.AsSlice()}}
		if !open {
			name.Opened, name.Closed = nil, name.Opened
		}
		ref := &eventpb.EndpointRef{Namespace: e.Ref.Namespace, Name: e.Ref.Name}
		byNode[e.Node] = append(byNode[e.Node], &eventpb.DnsNames{Ref: ref, Incarnation: e.Incarnation, Names: []*eventpb.DnsName{name}})
	}
	var events []*eventpb.Event
	for _, node := range slices.Sorted(maps.Keys(byNode)) {
		for some := range slices.Chunk(byNode[node], namesInGroup) {
			events = append(events, &eventpb.Event{
				Actor:   &eventpb.Actor{Role: eventpb.Role_ROLE_NODE, Name: "hubble"},
				Origin:  &eventpb.Origin{Cluster: n.cluster, Node: node},
				Stream:  "dns/" + node,
				Payload: &eventpb.Event_DnsChanged{DnsChanged: &eventpb.DnsChanged{Node: node, Endpoints: some}},
			})
		}
	}
	for group := range slices.Chunk(events, namesInGroup/16) {
		if _, err := n.log.Append(ctx, group...); err != nil {
			return err
		}
	}
	return nil
}

func isOpen(view fsm.View, key learned) bool {
	for name := range view.NamesOf(key.pod) {
		if name.Name == key.name {
			return slices.ContainsFunc(name.Addresses, func(a fsm.NameAddress) bool { return a.Addr == key.addr })
		}
	}
	return false
}

// Log is the recorder's log.
type Log interface {
	log.Appender
	View() fsm.View
	Changed() <-chan struct{}
}
