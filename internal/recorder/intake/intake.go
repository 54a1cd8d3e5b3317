// Package intake puts the flows of Hubble into a recorder's flow record, once for each connection (ADR 137).
package intake

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/varve-net/varve/api/hubble/flow"
	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/internal/flows"
)

// podWithin is how long after its first packets Kubernetes may report the address of a pod.
const podWithin = 15 * time.Second

// intake turns flows into rows of the record. It is not safe for concurrent use.
type intake struct {
	// observe takes a row, as [flows.Store.Observe] does.
	observe func(f flows.Flow, holder int)
	// viewsAt returns the state at a time, and perhaps later ones.
	viewsAt func(ctx context.Context, ns int64) []fsm.View
	names   *names
	// meshName returns the cluster's name in Cilium, or "". It may be nil.
	meshName func() string
	// guessedName is the name of the first cluster whose flow has come from one of our nodes.
	guessedName string
	otherDrops  map[flow.DropReason]uint64 // counts the drops that the record lacks

	tracker     *flows.ContextTracker
	connections connections
	dials       dials
	unnamed     []waiter // their pods are not in the log yet
	refused     map[tuple]bool
}

func newIntake(observe func(flows.Flow, int), viewsAt func(context.Context, int64) []fsm.View, names *names) *intake {
	in := &intake{observe: observe, viewsAt: viewsAt, names: names, tracker: flows.NewContextTracker(recorded.Node)}
	in.refused, in.otherDrops = map[tuple]bool{}, map[flow.DropReason]uint64{}
	return in
}

// splitNode takes Hubble's CLUSTER/NODE, or NODE.
func splitNode(name string) (cluster, node string) {
	if cluster, node, ok := strings.Cut(name, "/"); ok {
		return cluster, node
	}
	return "", name
}

// ownName returns the name of the recorder's cluster in Hubble, or "". The argument is the node that has seen a flow.
func (in *intake) ownName(observer string) string {
	cluster, node := splitNode(observer)
	if in.guessedName == "" && cluster != "" {
		if _, isOwn := in.names.log.View().Node(node); isOwn {
			in.guessedName = cluster
		}
	}
	if in.meshName == nil {
		return in.guessedName
	}
	return cmp.Or(in.meshName(), in.guessedName)
}

// describeDrops returns the end of a sentence about the drops that the record lacks; "" if there are none.
func (in *intake) describeDrops() string {
	var counts []string
	for _, reason := range slices.Sorted(maps.Keys(in.otherDrops)) {
		counts = append(counts, fmt.Sprintf("%d of reason %s", in.otherDrops[reason], reason))
	}
	if len(counts) == 0 {
		return ""
	}
	return "; the record lacks Cilium's other drops: " + strings.Join(counts, ", ")
}

// add takes a flow that has arrived at some time. The error says what is wrong with it.
func (in *intake) add(f *flow.Flow, nowNS int64) error {
	var p packet
	err := decode(f, &p)
	own := in.ownName(f.GetNodeName())
	isForeign := func(cluster string) bool { return own != "" && cluster != "" && cluster != own }
	if isForeign(clusterOf(f.GetSource())) {
		p.from = end{addr: p.from.addr, reserved: abi.IdentityOtherCluster}
	}
	if isForeign(clusterOf(f.GetDestination())) {
		p.to = end{addr: p.to.addr, reserved: abi.IdentityOtherCluster}
	}
	observer, _ := splitNode(f.GetNodeName())
	switch {
	case isForeign(observer): // a relay also has the nodes of a mesh, and their policies are not ours
	case errors.Is(err, errOtherDrop):
		if len(in.otherDrops) < math.MaxUint8 {
			in.otherDrops[reasonOf(f)]++
		}
	case errors.Is(err, errOther) && f.GetType() == flow.FlowType_SOCK:
		in.dials.addSocket(f, &p, nowNS)
	case errors.Is(err, errOther):
	case err != nil:
		return err
	case f.GetL7() != nil:
		in.addRequest(f.GetL7(), &p, nowNS)
	default:
		in.dials.addPacket(f, &p, nowNS)
		in.connections.add(&p, nowNS)
	}
	return nil
}

func (in *intake) addRequest(l7 *flow.Layer7, p *packet, nowNS int64) {
	request, ok := requestOf(l7, p)
	if !ok {
		return
	}
	isReply := l7.GetType() == flow.L7FlowType_RESPONSE
	if p.isReply != nil {
		isReply = *p.isReply
	}
	if isReply && request.Status == http.StatusForbidden && in.refused[p.reversed()] { // the proxy's own response
		delete(in.refused, p.reversed())
		return
	}
	if len(in.refused) >= maxRemembered {
		clear(in.refused)
	}
	if p.reason != 0 && request.Method != "" {
		in.refused[p.tuple] = true
	}
	c := p.newConnection(isReply)
	c.Request, c.Direction, c.Count, c.Untracked = request, p.direction, max(1, p.count), false
	c.LatencyNS = int64(min(l7.GetLatencyNs(), uint64(time.Hour))) * int64(c.Count) //nolint:gosec // both are small
	c.Reason = p.reason
	if p.reason != 0 {
		c.Verdict = flows.Dropped
	}
	if response := l7.GetDns(); response != nil && p.reason == 0 {
		in.names.addResponse(c.client, response)
		if isReply {
			c.Replies.Answered.Count = c.Count
		}
	}
	in.connections.waiting = append(in.connections.waiting, waiter{connection: c, dueNS: nowNS + int64(settleTime)})
}

// record writes the rows that are due.
func (in *intake) record(ctx context.Context, nowNS int64) {
	in.unnamed = slices.DeleteFunc(in.unnamed, func(w waiter) bool { return in.write(ctx, w.connection, w.dueNS <= nowNS) })
	in.connections.due(nowNS, func(w waiter) {
		c := w.connection
		c.dial = in.dials.take(w.tuple, c.FirstNS)
		if !in.write(ctx, c, len(in.unnamed) >= maxRemembered/16) {
			in.unnamed = append(in.unnamed, waiter{connection: c, dueNS: nowNS + int64(podWithin)})
		}
	})
}

// finish writes all rows that wait.
func (in *intake) finish(ctx context.Context) {
	in.record(ctx, endOfFlows)
	in.record(ctx, math.MaxInt64)
}

// write names the ends of a connection by pod and time, and records it. Unless must is set, it returns false while the
// log lacks one of its pods.
func (in *intake) write(ctx context.Context, c *connection, must bool) bool {
	views := in.viewsAt(ctx, c.FirstNS)
	i := slices.IndexFunc(views, func(view fsm.View) bool { return knows(view, c.client) && knows(view, c.server) })
	if i < 0 && !must {
		return false
	}
	view := views[max(i, 0)]
	f := c.Flow
	f.Src, f.Dst = c.client.addr, c.server.addr
	if _, _, isService := view.ServiceAt(f.Dst, f.Port, f.Protocol); isService && f.Verdict != flows.Dropped {
		return true // a trace point before the translation; a later one has the backend
	}
	f.Dialled = c.dial.dialled(view, f.Protocol)
	if f.Reason == abi.NoBackend || f.Reason == abi.OutsideRange { // it was not translated
		f.Dialled = cmp.Or(f.Dialled, dial{at: netip.AddrPortFrom(f.Dst, f.Port)}.dialled(view, f.Protocol))
	}
	src, dst := endpointOf(view, c.client), endpointOf(view, c.server)
	f.SrcName, f.SrcIdentity = party(view, c.client, src)
	f.DstName, f.DstIdentity = party(view, c.server, dst)
	f.LastNS, f.FirstRevision, f.LastRevision = f.FirstNS, view.Revision(), view.Revision()
	if f.Verdict == flows.Forwarded && f.Request.Protocol == "" {
		f.Direction = abi.Egress
		if src == nil {
			f.Direction = abi.Ingress
		}
	}
	f.Untracked = f.Untracked && f.Verdict == flows.Dropped
	finishReplies(&f)
	in.tracker.Describe(&f, view, src, dst)
	if dst == nil && src != nil && len(c.DstNames) > 0 {
		f.DstNames = slices.Compact(slices.Sorted(slices.Values(slices.Concat(f.DstNames, c.DstNames))))
		in.names.add(c.client, c.DstNames, f.Dst, 0)
	}
	holder := 0
	if src != nil {
		holder = int(src.Identity)
	}
	in.observe(f, holder)
	return true
}

func finishReplies(f *flows.Flow) {
	if f.Verdict == flows.Dropped {
		f.Replies = flows.Replies{}
	}
	for _, t := range []*flows.Tally{&f.Replies.Answered, &f.Replies.Refused, &f.Replies.Unanswered} {
		if t.Count > 0 {
			t.LastNS, t.Revision = f.LastNS, f.LastRevision
		}
	}
}

// knows reports whether a View has the pod that Hubble names. A pod in the host's network is its node.
func knows(view fsm.View, e end) bool {
	return e.pod == "" || endpointOf(view, e) != nil || isNode(view, e.addr)
}

// endpointOf returns nil if the endpoint at an address is not the pod that Hubble names. Addresses are used again at once.
func endpointOf(view fsm.View, e end) *fsm.Endpoint {
	found, ok := view.EndpointAt(e.addr)
	if !ok || e.reserved == abi.IdentityOtherCluster {
		return nil
	}
	if e.pod != "" && found.Ref != fsm.ParseEndpointRef(e.pod) {
		return nil
	}
	return found
}

// party returns the name and the identity of an end. The numbers of Cilium's identities mean nothing here.
func party(view fsm.View, e end, found *fsm.Endpoint) (name string, identity uint32) {
	switch {
	case found != nil:
		return found.Ref.String(), found.Identity
	case isNode(view, e.addr):
		return "", abi.IdentityRemoteNode
	case e.reserved != 0:
		return "", e.reserved
	case e.pod != "":
		return e.pod, abi.IdentityUnknown
	}
	return "", abi.IdentityWorld
}

func isNode(view fsm.View, addr netip.Addr) bool {
	_, ok := view.NodeWithAddress(addr)
	return ok
}
