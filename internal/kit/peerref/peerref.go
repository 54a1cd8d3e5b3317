// Package peerref has the ends of a question as people name them. A [Name] is parsed once. It means another pod, node or
// address in each View.
package peerref

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/internal/kit/workload"
	"github.com/varve-net/varve/verdict"
)

// Kind says what a Name stands for.
type Kind uint8

// Kinds.
const (
	Pod      Kind = iota + 1 // or the node of that name, if there is no such pod
	Workload                 // all its pods
	Node
	Address
	Fixed // a service, a DNS name or a reserved identity
)

// Name is one end of a question. It is comparable.
type Name struct {
	Kind Kind
	Ref  fsm.EndpointRef // of a pod or a workload
	Node string          // of a node, or what a pod's name would be as a node's
	// Party has what no View changes: the address, the service, the DNS name or the identity.
	verdict.Party
	words string
}

const nodePrefix = "node:"

// Parse reads the syntax of [verdict.ParseParty], or workload:[NAMESPACE/]NAME.
func Parse(words string) (Name, error) {
	ref, isWorkload := workload.Parse(words)
	isComplete := ref.Namespace != "" && ref.Name != ""
	isDotted := strings.Contains(words, ".") && !strings.Contains(words, "/")
	node, isNode := strings.CutPrefix(words, nodePrefix)
	switch {
	case words == "":
		return Name{}, errors.New("empty; name an endpoint or an address")
	case isWorkload && !isComplete:
		return Name{}, fmt.Errorf("%q; give workload:NAME or workload:NAMESPACE/NAME", words)
	case isWorkload:
		return Name{Kind: Workload, Ref: ref, words: words}, nil
	case isNode && node != "":
		return Name{Kind: Node, Node: node, words: words}, nil
	case isComplete && !isDotted && !strings.Contains(words, ":"):
		return Name{Kind: Pod, Ref: ref, Node: words, words: words}, nil
	}
	p, err := verdict.ParseParty(fsm.View{}, words)
	if p.Addr.IsValid() {
		return Name{Kind: Address, Party: p, words: words}, nil
	}
	return Name{Kind: Fixed, Party: p, words: words}, err
}

// OfPod returns the Name of a pod.
func OfPod(ref fsm.EndpointRef) Name { return Name{Kind: Pod, Ref: ref, words: ref.String()} }

// OfFlow returns the Name of one end of a flow: its pod, or else its address.
func OfFlow(pod string, addr netip.Addr) Name {
	if pod == "" {
		return OfAddress(addr)
	}
	return OfPod(fsm.ParseEndpointRef(pod))
}

// OfWorkload returns the Name of a workload.
func OfWorkload(ref fsm.EndpointRef) Name {
	return Name{Kind: Workload, Ref: ref, words: workload.Prefix + ref.String()}
}

// OfAddress returns the Name of an address.
func OfAddress(addr netip.Addr) Name {
	return Name{Kind: Address, Party: verdict.Party{Addr: addr}, words: addr.String()}
}

// OfService returns the Name of a service.
func OfService(ref fsm.ServiceRef) Name {
	p := verdict.Party{Service: ref}
	return Name{Kind: Fixed, Party: p, words: p.String()}
}

// OfDNSName returns the Name of a DNS name with a dot at its end. If that is invalid, [Name.Find] fails.
func OfDNSName(name string) Name {
	n, err := Parse(name)
	if err != nil {
		return Name{Kind: Node, Node: name, words: name}
	}
	return n
}

// String returns the words of the question.
func (n Name) String() string { return n.words }

// Find returns the party that has the Name in a View. The error is [verdict.ErrParty] if nobody has, and for a workload.
func (n Name) Find(view fsm.View) (verdict.Party, error) {
	switch n.Kind {
	case Address:
		return verdict.PartyAt(view, n.Addr), nil
	case Fixed:
		return n.Party, nil
	case Pod:
		if e, ok := view.Endpoint(n.Ref); ok {
			return verdict.Party{Endpoint: e}, nil
		}
	}
	if node, ok := view.Node(n.Node); ok && !node.Left {
		return verdict.Party{Node: node}, nil
	}
	if n.Kind == Node {
		return verdict.Party{}, fmt.Errorf("node %s: %w at revision %d", n.Node, verdict.ErrParty, view.Revision())
	}
	return verdict.Party{}, fmt.Errorf("endpoint %s: %w at revision %d", n.Ref, verdict.ErrParty, view.Revision())
}

// Pods returns the pods of a workload in a View, the newest first; nil for another Kind.
func (n Name) Pods(view fsm.View) []*fsm.Endpoint {
	if n.Kind != Workload {
		return nil
	}
	return workload.Pods(view, n.Ref)
}

// entities may be named without "reserved:". The other reserved identities are likely names of pods.
var entities = []string{"world", "world-ipv4", "world-ipv6", "remote-node", "kube-apiserver"}

// AsEntity returns the reserved identity that a Name stands for if no pod or node of a View has it, and else the Name itself.
func (n Name) AsEntity(view fsm.View) Name {
	if _, err := n.Find(view); err == nil || n.Kind != Pod || !slices.Contains(entities, n.Ref.Name) {
		return n
	}
	entity, _ := Parse("reserved:" + n.Ref.Name) // each of the entities is valid
	return entity
}

// AsKubectl returns what the Name means if it has kubectl's form [NAMESPACE/]KIND/NAME, and else the Name itself.
// A pod in the host's network means its node.
func (n Name) AsKubectl(view fsm.View) Name {
	if n.Kind != Pod {
		return n
	}
	ref, kind := workload.CutKind(view, n.Ref)
	switch host := recorded.HostOf(view, ref); {
	case kind == workload.OfPods:
		return OfWorkload(ref)
	case kind == workload.OfService:
		return OfService(fsm.ServiceRef(ref))
	case host != "":
		return Name{Kind: Node, Node: host, words: nodePrefix + host}
	case ref != n.Ref:
		return OfPod(ref)
	}
	return n
}
