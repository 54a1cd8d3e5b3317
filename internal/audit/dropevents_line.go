package audit

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/policy"
)

// lineKey is equal for the drops between two workloads that have the same cause, on whichever port.
type lineKey struct {
	from, to string // as in [droppedConnection]
	side     string // that has dropped: "egress" or "ingress"
	reason   string // "" for policy
	rules    string // that deny
	request  bool   // a proxy has refused a request or a DNS query
	broken   bool
}

// line is what one answer of the API explains.
type line struct {
	lineKey
	newest   droppedPort // of the newest drop
	newestNS int64
}

// droppedPort is a destination port with its protocol.
type droppedPort struct {
	protocol string // as in a flow: "TCP"
	number   uint32
}

// String returns the port in the syntax of `varve audit why`.
func (p droppedPort) String() string {
	if protocol, ok := policy.ParseProtocol(p.protocol); ok {
		return policy.PortlessText(protocol)
	}
	return fmt.Sprintf("%d/%s", p.number, strings.ToLower(p.protocol))
}

// noticeKey names one pod at one end of a line.
type noticeKey struct {
	lineKey
	pod, uid string // "shop/web-0"
	incoming bool   // the pod is the server
}

// notice is an event that a pod may get.
type notice struct {
	noticeKey
	line *line
	// client is the namespace of the line's client, whose share of a round pays for the event; "" if that is no pod.
	client    string
	peerIsPod bool
	ports     map[droppedPort]bool
	newestNS  int64
}

// dropQuery is a line as one namespace sees it.
type dropQuery struct {
	line      *line
	namespace string
}

func (n *notice) question() dropQuery { return dropQuery{line: n.line, namespace: namespaceOf(n.pod)} }

func namespaceOf(pod string) string {
	namespace, _, _ := strings.Cut(pod, "/")
	return namespace
}

// noticesOf groups the flows of a sample. uidOf returns "" for what is not a running pod of this cluster.
func noticesOf(s *sample, uidOf func(pod string) string) []*notice {
	lines := map[lineKey]*line{}
	notices := map[noticeKey]*notice{}
	var inOrder []*notice
	for _, f := range s.flows {
		to := droppedPort{protocol: f.Protocol, number: f.Port}
		key := keyOf(f)
		key.broken = s.broken[droppedConnection{from: key.from, to: key.to, port: to.String()}]
		if isNoise(f, key.broken) {
			continue
		}
		l := cmp.Or(lines[key], &line{lineKey: key})
		lines[key] = l
		if f.LastUnixNs >= l.newestNS {
			l.newest, l.newestNS = to, f.LastUnixNs
		}
		add := func(pod, peer string, incoming bool) {
			at := noticeKey{lineKey: key, pod: pod, uid: uidOf(pod), incoming: incoming}
			if at.uid == "" {
				return
			}
			n := notices[at]
			if n == nil {
				n = &notice{noticeKey: at, line: l, client: namespaceOf(f.Source.Pod), peerIsPod: peer != "", ports: map[droppedPort]bool{}}
				notices[at] = n
				inOrder = append(inOrder, n)
			}
			n.ports[to] = true
			n.newestNS = max(n.newestNS, f.LastUnixNs)
		}
		add(f.Source.Pod, f.Destination.Pod, false)
		// What the client's own proxy refuses never reaches the server, and is the client's secret.
		if !key.request || key.side != "egress" {
			add(f.Destination.Pod, f.Source.Pod, true)
		}
	}
	return inOrder
}

func keyOf(f *varvev1.Flow) lineKey {
	key := lineKey{
		from:    f.Source.MapName,
		to:      f.Destination.MapName,
		side:    f.Direction,
		reason:  f.DropReason,
		rules:   strings.Join(f.Rules, " "),
		request: f.Request != nil || f.Dns != nil,
	}
	for reason := range abi.Reason(abi.ReasonCount) {
		if reason.ByPolicy() && reason.String() == f.DropReason {
			key.reason = ""
		}
	}
	return key
}

// isNoise reports whether healthy pods have such drops: router solicitations, other multicast, and late packets of
// closed connections.
func isNoise(f *varvev1.Flow, broken bool) bool {
	to, err := netip.ParseAddr(f.Destination.Address)
	if err != nil {
		return true
	}
	linkLocal := to.Is6() && to.IsLinkLocalUnicast()
	late := f.Untracked && !broken
	return to.IsMulticast() || linkLocal || late
}

// maxNamedPorts is how many ports an event names.
const maxNamedPorts = 5

// lowestPorts lists the first ports of a notice, and counts the others.
func (n *notice) lowestPorts() (text string, more uint64) {
	ports := slices.SortedFunc(maps.Keys(n.ports), func(a, b droppedPort) int {
		return cmp.Or(cmp.Compare(a.number, b.number), cmp.Compare(a.protocol, b.protocol))
	})
	var names []string
	for _, p := range ports[:min(len(ports), maxNamedPorts)] {
		names = append(names, p.String())
	}
	return strings.Join(names, ", "), uint64(len(ports) - len(names))
}
