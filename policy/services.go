package policy

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/varve-net/varve/log/eventpb"
)

// Services selects services by name or by label.
type Services struct {
	Namespace string    // "" means all
	Name      string    // used if Labels is nil
	Labels    *Selector // its keys have the source k8s or any
}

func compileServices(pb *eventpb.ServicePeer) (*Services, error) {
	s := &Services{Namespace: pb.GetNamespace(), Name: pb.GetName()}
	if s.Namespace != "" {
		if err := CheckNamespace(s.Namespace); err != nil {
			return nil, fmt.Errorf("namespace: %w", err)
		}
	}
	if (pb.GetLabels() == nil) == (s.Name == "") {
		return nil, fmt.Errorf("%w: want either name or labels", ErrInvalid)
	}
	if s.Name != "" {
		if err := CheckName(s.Name); err != nil {
			return nil, fmt.Errorf("name: %w", err)
		}
		return s, nil
	}
	labels, err := CompileSelector(pb.Labels)
	if err != nil {
		return nil, fmt.Errorf("labels: %w", err)
	}
	s.Labels = &labels
	return s, nil
}

// String is the canonical text: equal selections have equal texts.
func (s *Services) String() string {
	text := cmp.Or(s.Namespace, "*") + "/"
	if s.Labels == nil {
		return text + s.Name
	}
	return text + " with " + s.Labels.String()
}

// Selects reports whether s selects a service.
func (s *Services) Selects(namespace, name string, labels map[string]string) bool {
	if s.Namespace != "" && s.Namespace != namespace {
		return false
	}
	if s.Labels == nil {
		return s.Name == name
	}
	all := make([]Label, 0, len(labels))
	//purity:ordered NewLabels sorts them
	for k, v := range labels {
		all = append(all, Label{SourceK8s, k, v})
	}
	return s.Labels.Matches(NewLabels(all...))
}

// isReference reports whether a peer is only a name, which Resolve replaces.
func (p *Peer) isReference() bool { return p.Service != nil || p.Group != nil || p.CIDRGroups != nil }

// RefersTo reports whether match accepts one of the services and groups that the policy refers to. It looks at the
// original policy, so it also works after Resolve.
func (p *Policy) RefersTo(match func(*Peer) bool) bool {
	if p.unresolved != nil {
		p = p.unresolved
	}
	for _, s := range p.Specs {
		for _, r := range s.Rules {
			for i := range r.Peers {
				if r.Peers[i].isReference() && match(&r.Peers[i]) {
					return true
				}
			}
		}
	}
	return false
}

// MaxExpandedPeers is the most peers that groups and services give to one policy, in all its rules together.
const MaxExpandedPeers = 1 << 21

// Resolve returns the policy with its services and groups replaced by the peers that find
// returns. If find returns false, the peer stays. The result can be resolved again.
// Beyond [MaxExpandedPeers] all peers stay; see [Rule.Unexpanded].
func (p *Policy) Resolve(find func(*Peer) ([]Peer, bool)) *Policy {
	if p.unresolved != nil {
		p = p.unresolved
	}
	if !p.RefersTo(func(*Peer) bool { return true }) {
		return p
	}
	found, count := p.findPeers(find)
	out := &Policy{Ref: p.Ref, Set: p.Set, Specs: slices.Clone(p.Specs), CIDRGroup: p.CIDRGroup, unresolved: p}
	for i := range out.Specs {
		out.Specs[i].Rules = slices.Clone(out.Specs[i].Rules)
		for j := range out.Specs[i].Rules {
			r := &out.Specs[i].Rules[j]
			switch {
			case !slices.ContainsFunc(r.Peers, func(p Peer) bool { return p.isReference() }):
			case count > MaxExpandedPeers:
				r.Unexpanded = count
			default:
				r.Peers = expand(r.Peers, found)
			}
		}
	}
	return out
}

// findPeers calls find once for each distinct reference, and returns its results by key. count is how many peers all rules
// would get from them. It stops when that exceeds MaxExpandedPeers.
func (p *Policy) findPeers(find func(*Peer) ([]Peer, bool)) (found map[string][]Peer, count int) {
	found = map[string][]Peer{}
	p.RefersTo(func(peer *Peer) bool {
		key := peer.Key()
		peers, known := found[key]
		if !known {
			peers, known = find(peer)
		}
		if known {
			found[key] = peers
		}
		count += len(peers)
		return count > MaxExpandedPeers
	})
	return found, count
}

// expand replaces the references among some peers. The result may share the memory of found.
func expand(peers []Peer, found map[string][]Peer) (out []Peer) {
	for i := range peers {
		more, known := []Peer(nil), false
		if peers[i].isReference() {
			more, known = found[peers[i].Key()]
		}
		if !known {
			more = peers[i : i+1]
		}
		if len(peers) == 1 {
			return slices.Clip(more)
		}
		out = append(out, more...)
	}
	return out
}

// SamePeers reports whether two policies that were resolved from the same one have the same
// subjects, peers and ports.
func (p *Policy) SamePeers(o *Policy) bool {
	return slices.EqualFunc(p.Specs, o.Specs, func(a, b Spec) bool {
		return a.Subject.String() == b.Subject.String() && slices.EqualFunc(a.Rules, b.Rules, func(a, b Rule) bool {
			return slices.Equal(a.Ports, b.Ports) && slices.EqualFunc(a.Peers, b.Peers, func(a, b Peer) bool { return a.Key() == b.Key() })
		})
	})
}

var (
	toServiceSchema       = schema{fields: []string{"k8sService", "k8sServiceSelector"}}
	serviceNameSchema     = schema{fields: []string{"serviceName", "namespace"}}
	serviceSelectorSchema = schema{fields: []string{"selector", "namespace"}}
)

// servicePeer reads an entry of toServices. If it names no namespace, it selects in all, as in Cilium.
func (w *walker) servicePeer(v *value, path string, ref Ref) *eventpb.Peer {
	o, ok := w.object(v, path, toServiceSchema)
	if !ok {
		return nil
	}
	byName, np := o.get("k8sService")
	byLabels, lp := o.get("k8sServiceSelector")
	if (byName == nil) == (byLabels == nil) {
		w.stricter(v.line, path, "must have either k8sService or k8sServiceSelector", "write one entry for each")
		return nil
	}
	pb := new(eventpb.ServicePeer)
	namespace := func(o object) {
		ns, p := o.get("namespace")
		switch {
		case ns != nil:
			pb.Namespace, _ = w.str(ns, p)
		case ref.Namespace != "":
			w.warn(o.v.line, p, "missing, so the Services of all namespaces match", "write namespace: "+ref.Namespace+" for the policy's own")
		}
	}
	if byName != nil {
		named, ok := w.object(byName, np, serviceNameSchema)
		if !ok {
			return nil
		}
		namespace(named)
		before := len(w.errs)
		pb.Name = w.requiredString(named, "serviceName")
		for _, e := range FieldErrors(errors.Join(w.errs[before:]...)) {
			e.Code = CodeStricter
		}
		return w.possibleService(pb, byName.line, np)
	}
	labelled, ok := w.object(byLabels, lp, serviceSelectorSchema)
	if !ok {
		return nil
	}
	namespace(labelled)
	selector, p := labelled.get("selector")
	if selector == nil {
		w.invalid(byLabels.line, p, "missing", "write matchLabels or matchExpressions")
		return nil
	}
	terms, ok := w.selector(selector, p, ciliumKey)
	if !ok {
		return nil
	}
	pb.Labels = terms.pb()
	return w.possibleService(pb, byLabels.line, lp)
}

// possibleService returns the peer, or nil and a warning if no service can have its name or namespace. The CRD checks
// neither.
func (w *walker) possibleService(pb *eventpb.ServicePeer, line int, path string) *eventpb.Peer {
	switch {
	case pb.Namespace != "" && checkDNSLabel(pb.Namespace) != "":
		w.warn(line, fieldPath(path, "namespace"), fmt.Sprintf("matches nothing: no namespace can be named %.80q", pb.Namespace), "it "+checkDNSLabel(pb.Namespace))
	case pb.Name != "" && checkSubdomain(pb.Name) != "":
		w.warn(line, fieldPath(path, "serviceName"), fmt.Sprintf("matches nothing: no service can be named %.80q", pb.Name), "write the service's metadata.name")
	default:
		return &eventpb.Peer{Peer: &eventpb.Peer_Service{Service: pb}}
	}
	return nil
}
