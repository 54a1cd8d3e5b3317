package timeline

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/workload"
	"github.com/varve-net/varve/internal/x/selector"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/verdict"
)

// EndKind says what an [End] stands for.
type EndKind uint8

// The kinds of ends.
const (
	Anybody    EndKind = iota
	OfWorkload         // or one pod
	OfSelector         // also a whole namespace
	OfService          // its backends, at their ports
	OfCIDR             // the pods, nodes and outside addresses in it
	OfWorld
	OfName
	OfNode
	OfAllNodes
	ofWorkloads
)

// End is the source or the destination of a query. The zero End is anybody.
type End struct {
	Kind EndKind

	words        string
	ref          fsm.EndpointRef // of a workload, or of a Service that a name may mean; of a selector only the namespace, if any
	selector     selector.Selector
	prefix       netip.Prefix
	name         string // of a node, or a DNS name with its last dot
	workloads    map[string]bool
	except       []End            // only of Anybody
	servicePorts verdict.Openings // if set, only the backends' ports behind these ports of the Service count
}

// EndSyntax lists the forms that [ParseEnd] reads.
const EndSyntax = "[NAMESPACE/]WORKLOAD, namespace:NAME, [NAMESPACE/]selector:LABELS, service:[NAMESPACE/]NAME, node:NAME, " +
	"remote-node, a CIDR, world or a DNS name"

// ParseEnd reads an end. "" is anybody. The View decides whether a DNS name is that of a Service.
func ParseEnd(view fsm.View, words string) (End, error) {
	return ParseEndIn(view, policy.DefaultName, words)
}

// ParseEndIn is [ParseEnd] with another namespace for the workloads and Services that name none.
func ParseEndIn(view fsm.View, namespace, words string) (End, error) {
	end, err := parseEnd(view, namespace, words)
	if err != nil {
		return End{}, fmt.Errorf("%.300q: %w; give %s", words, err, EndSyntax)
	}
	end.words = words
	return end, nil
}

func parseEnd(view fsm.View, home, words string) (End, error) {
	if addr, err := netip.ParseAddr(words); err == nil {
		addr = addr.Unmap().WithZone("")
		return End{Kind: OfCIDR, prefix: netip.PrefixFrom(addr, addr.BitLen())}, nil
	}
	if before, _, ok := strings.Cut(words, "/"); ok && isAddress(before) {
		prefix, err := netip.ParsePrefix(words)
		return End{Kind: OfCIDR, prefix: prefix.Masked()}, err
	}
	kind, rest, _ := strings.Cut(words, ":")
	namespace, hasSelector := strings.CutSuffix(kind, "/selector")
	switch {
	case words == "":
		return End{}, nil
	case words == "world", words == "reserved:world":
		return End{Kind: OfWorld}, nil
	case words == "remote-node", words == "reserved:remote-node":
		return End{Kind: OfAllNodes}, nil
	case rest == "":
	case kind == "namespace":
		return inNamespace(rest, nil)
	case kind == "node":
		return End{Kind: OfNode, name: rest}, policy.CheckName(rest)
	case kind == "service":
		ref := refIn(home, rest)
		return End{Kind: OfService, ref: ref}, checkRef(ref)
	case kind == "selector" || hasSelector:
		return parseSelector(namespace, hasSelector, rest)
	}
	if namespace, ok := strings.CutSuffix(words, "/*"); ok {
		return inNamespace(namespace, nil)
	}
	if strings.Contains(words, ".") && !strings.ContainsAny(words, "/:") {
		return parseName(view, words)
	}
	ref, kubectlKind := workload.CutKind(view, refIn(home, words))
	if kubectlKind != workload.NoKind && strings.Count(words, "/") == 1 {
		ref.Namespace = home
	}
	if kubectlKind == workload.OfService {
		return End{Kind: OfService, ref: ref}, checkRef(ref)
	}
	return End{Kind: OfWorkload, ref: ref}, checkRef(ref)
}

func refIn(home, words string) fsm.EndpointRef {
	ref, _ := workload.Parse(words)
	if !strings.Contains(words, "/") {
		ref.Namespace = home
	}
	return ref
}

func isAddress(text string) bool {
	_, err := netip.ParseAddr(text)
	return err == nil
}

func parseSelector(namespace string, hasNamespace bool, text string) (End, error) {
	s, err := selector.Parse(text)
	if err != nil || !hasNamespace {
		return End{Kind: OfSelector, selector: s}, err
	}
	return inNamespace(namespace, s)
}

func inNamespace(namespace string, s selector.Selector) (End, error) {
	return End{Kind: OfSelector, ref: fsm.EndpointRef{Namespace: namespace}, selector: s}, checkNamespace(namespace)
}

func parseName(view fsm.View, words string) (End, error) {
	p, err := verdict.ParseParty(fsm.View{}, words)
	isOfCluster := p.Name == verdict.NameOfService(p.Service) || strings.HasSuffix(p.Name, ".svc.")
	if _, exists := view.Service(p.Service); exists || (p.IsService() && isOfCluster) {
		return End{Kind: OfService, ref: fsm.EndpointRef(p.Service)}, nil
	}
	if err != nil {
		return End{}, errors.New("it is no DNS name")
	}
	name, namespace, _ := strings.Cut(strings.TrimSuffix(p.Name, "."), ".") // a pod's search domains may lead there
	return End{Kind: OfName, name: p.Name, ref: cmp.Or(fsm.EndpointRef(p.Service), fsm.EndpointRef{Namespace: namespace, Name: name})}, nil
}

// checkNamespace also accepts CLUSTER/NAMESPACE.
func checkNamespace(namespace string) error {
	return policy.CheckNamespace(namespace[strings.IndexByte(namespace, '/')+1:])
}

func checkRef(ref fsm.EndpointRef) error {
	if err := checkNamespace(ref.Namespace); err != nil {
		return err
	}
	return policy.CheckName(ref.Name)
}

// Workloads returns the End that has the workloads with some names.
func Workloads(names ...string) End {
	end := End{Kind: ofWorkloads, workloads: map[string]bool{}}
	for _, name := range names {
		end.workloads[name] = true
	}
	return end
}

// String returns the words of the query.
func (end End) String() string { return end.words }

// MayHavePods reports whether some pod can belong to the End.
func (end End) MayHavePods() bool {
	return !slices.Contains([]EndKind{OfWorld, OfName, OfNode, OfAllNodes}, end.Kind)
}

// OnlyPods reports whether nothing but pods can belong to the End.
func (end End) OnlyPods() bool {
	return slices.Contains([]EndKind{OfWorkload, OfSelector, OfService, ofWorkloads}, end.Kind)
}

// Namespace returns the namespace that has all of the End, or "".
func (end End) Namespace() string {
	if !end.OnlyPods() {
		return ""
	}
	return end.ref.Namespace
}

// HasServicePorts reports whether the End is only some ports of a Service.
func (end End) HasServicePorts() bool { return end.servicePorts != nil }

// MissingPort returns a port of [Query.WithPorts] that the Service lacks in a View.
func (end End) MissingPort(view fsm.View) (verdict.PortRange, bool) {
	if end.servicePorts == nil {
		return verdict.PortRange{}, false
	}
	x, exists := view.Service(fsm.ServiceRef(end.ref))
	for _, o := range end.servicePorts {
		for port := int(o.First); exists && port <= int(o.Last); port++ {
			isIt := func(p *eventpb.ServicePort) bool { return uint8(p.Protocol) == o.Protocol && int(p.Port) == port }
			if !slices.ContainsFunc(x.Set.Ports, isIt) {
				return onePort(o.Protocol, uint16(port))[0].PortRange, true
			}
		}
	}
	return verdict.PortRange{}, false
}

// AlsoService returns the Service that an End of the kind OfName would mean in a View.
func (end End) AlsoService(view fsm.View) (fsm.ServiceRef, bool) {
	if end.Kind != OfName {
		return fsm.ServiceRef{}, false
	}
	_, exists := view.Service(fsm.ServiceRef(end.ref))
	return fsm.ServiceRef(end.ref), exists
}

// matchesNothing reports whether the End names only what does not exist. pods is the number of its pods.
func (end End) matchesNothing(view fsm.View, pods int) bool {
	if end.Kind == OfNode {
		n, exists := view.Node(end.name)
		return !exists || n.Left
	}
	return pods == 0 && end.OnlyPods()
}

// Service returns the Service of an End of that kind.
func (end End) Service() (fsm.ServiceRef, bool) {
	return fsm.ServiceRef(end.ref), end.Kind == OfService
}

// Node returns the name of the node of an End of that kind.
func (end End) Node() (string, bool) { return end.name, end.Kind == OfNode }

func (end End) hasOutside() bool {
	return slices.Contains([]EndKind{Anybody, OfCIDR, OfWorld, OfName}, end.Kind) && !end.leavesOut(OfWorld)
}

func (end End) hasNodes() bool {
	return slices.Contains([]EndKind{Anybody, OfCIDR, OfNode, OfAllNodes}, end.Kind) && !end.leavesOut(OfAllNodes)
}

// hasNode reports whether a node belongs to an End that has nodes.
func (end End) hasNode(name string) bool {
	isThat := func(other End) bool { return other.Kind == OfNode && other.name == name }
	return isThat(end) || (end.Kind != OfNode && !slices.ContainsFunc(end.except, isThat))
}

// hasAddress reports whether a pod or node of the End counts with one of its addresses.
func (end End) hasAddress(a netip.Addr) bool {
	return a.IsValid() && end.hasRange(netip.PrefixFrom(a, a.BitLen()))
}

// hasRange reports whether a range of the world belongs to the End.
func (end End) hasRange(p netip.Prefix) bool {
	for i := range end.except {
		if other := &end.except[i]; other.Kind == OfCIDR && covers(other.prefix, p) {
			return false
		}
	}
	return end.Kind != OfCIDR || covers(end.prefix, p)
}

func covers(outer, inner netip.Prefix) bool {
	return outer.Bits() <= inner.Bits() && outer.Contains(inner.Addr())
}

// hasPod reports whether the End has a pod. For a Service, it also returns the pod's ports.
func (end End) hasPod(view fsm.View, e *fsm.Endpoint) (ports verdict.Openings, has bool) {
	switch end.Kind {
	case Anybody:
		return nil, true
	case OfWorkload:
		return nil, e.Ref.Namespace == end.ref.Namespace && workload.Has(end.ref, e.Ref)
	case OfSelector:
		return nil, (end.ref.Namespace == "" || end.ref.Namespace == e.Ref.Namespace) && end.selector.Matches(e.Labels)
	case OfService:
		return backendPorts(view, fsm.ServiceRef(end.ref), end.servicePorts, e)
	case OfCIDR:
		return nil, end.hasAddress(e.IPv4) || end.hasAddress(e.IPv6)
	case ofWorkloads:
		return nil, end.workloads[end.nameOf(e.Ref)]
	}
	return nil, false
}

// nameOf returns the name under which a pod of the End stands in rows.
func (end End) nameOf(pod fsm.EndpointRef) string {
	if end.Kind == OfWorkload && pod == end.ref {
		return pod.String()
	}
	return workload.NameOf(pod.String())
}

func onePort(protocol uint8, port uint16) verdict.Openings {
	return verdict.Openings{{PortRange: verdict.PortRange{Protocol: protocol, First: port, Last: port}}}
}
