// Package clusterset combines the exports of a service from several clusters (KEP-1645,
// multi-cluster services of Kubernetes). The results are one service that all clusters see,
// and the conflicts between the definitions. Clusters that know the same exports compute
// the same result.
package clusterset

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"iter"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/index"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// LabelService is a label of the derived service, with the name of the exported services.
const LabelService = "multicluster.kubernetes.io/service-name"

// Reasons why an export is not valid.
const (
	ReasonValid              = "Valid"
	ReasonNoService          = "NoService"
	ReasonInvalidServiceType = "InvalidServiceType"
	ReasonNoSelector         = "NoSelector"
)

// Import describes the service that all clusters can reach under the name of exported
// services.
type Import struct {
	Ref fsm.ServiceRef // of the exported services
	// Clusters are the clusters that export it, the oldest export first; "" means this one.
	Clusters []string
	// Service is the derived service. It is a global service that each cluster has under
	// the same name. If this cluster exports the service, it selects this cluster's
	// backends.
	Service *eventpb.ServiceSet
	// Conflicts are contradictions between the clusters. The oldest export wins.
	Conflicts []Conflict
}

// Conflict is one contradiction between two clusters about a service.
type Conflict struct {
	Reason  string // in the words of Kubernetes: "PortConflict"
	Message string
}

// DerivedName returns the name of the derived service, which combines those of all
// clusters.
func DerivedName(ref fsm.ServiceRef) string {
	const longest = 40 // short enough for Kubernetes
	sum := sha256.Sum256([]byte(ref.String()))
	return fmt.Sprintf("clusterset-%s-%x", strings.TrimRight(ref.Name[:min(len(ref.Name), longest)], "-."), sum[:4])
}

// IsDerived reports whether a service is a derived one.
func IsDerived(x *fsm.Service) bool {
	name := x.Set.Labels[LabelService]
	return name != "" && x.Ref.Name == DerivedName(fsm.ServiceRef{Namespace: x.Ref.Namespace, Name: name})
}

// Describe returns what this cluster tells others about a service that it exports. If the
// export is not valid, reason and message say why.
func Describe(v fsm.View, of *fsm.Export) (x *eventpb.ServiceExport, reason, message string) {
	s, ok := v.Service(of.Ref)
	switch {
	case !ok:
		return nil, ReasonNoService, fmt.Sprintf("service %s does not exist", of.Ref)
	case s.Set.Type == eventpb.ServiceType_EXTERNAL_NAME:
		return nil, ReasonInvalidServiceType, "a service of type ExternalName has no backends"
	case len(s.Set.Selector) == 0:
		return nil, ReasonNoSelector, "the service has no selector; only backends that a selector finds are exported"
	}
	set := &eventpb.ServiceSet{
		Ref: s.Set.Ref, Type: eventpb.ServiceType_CLUSTER_IP, Headless: s.Set.Headless, AffinitySeconds: s.Set.AffinitySeconds,
		InternalLocal: s.Set.InternalLocal, TrafficDistribution: s.Set.TrafficDistribution, PublishNotReady: s.Set.PublishNotReady,
	}
	for _, a := range s.ClusterIPs {
		set.Ipv4FromPool, set.Ipv6FromPool = set.Ipv4FromPool || a.Is4(), set.Ipv6FromPool || a.Is6()
	}
	for _, p := range s.Set.Ports {
		set.Ports = append(set.Ports, &eventpb.ServicePort{Name: p.Name, Protocol: p.Protocol, Port: p.Port, AppProtocol: p.AppProtocol})
	}
	return &eventpb.ServiceExport{Service: set, SinceUnixNs: of.SinceNS}, ReasonValid, ""
}

// Imports yields every service that a cluster exports, sorted by name.
func Imports(v fsm.View) iter.Seq[*Import] {
	return func(yield func(*Import) bool) {
		var same []*fsm.Export
		for x := range v.Exports() {
			if len(same) > 0 && same[0].Ref != x.Ref {
				if i := merge(v, same); i != nil && !yield(i) {
					return
				}
				same = nil
			}
			same = append(same, x)
		}
		if len(same) > 0 {
			if i := merge(v, same); i != nil {
				yield(i)
			}
		}
	}
}

// ImportOf returns the import for a service; false if no cluster exports it.
func ImportOf(v fsm.View, ref fsm.ServiceRef) (*Import, bool) {
	i := merge(v, slices.Collect(v.ExportsOf(ref)))
	return i, i != nil
}

// clusterExport is a service as one of its clusters describes it.
type clusterExport struct {
	*eventpb.ServiceExport
	cluster string
	bytes   []byte // decides between exports of the same time; all clusters must sort them alike
}

// merge returns nil if no export of a service is valid.
func merge(v fsm.View, exports []*fsm.Export) *Import {
	var all []clusterExport
	for _, x := range exports {
		s := clusterExport{ServiceExport: &eventpb.ServiceExport{Service: x.Set, SinceUnixNs: x.SinceNS}, cluster: x.Cluster}
		if x.Cluster == "" {
			if s.ServiceExport, _, _ = Describe(v, x); s.ServiceExport == nil {
				continue
			}
		}
		s.bytes, _ = log.MarshalMessage(s.Service) // cannot fail: the message was decoded before, or made from such a message
		all = append(all, s)
	}
	if len(all) == 0 {
		return nil
	}
	slices.SortStableFunc(all, func(a, b clusterExport) int {
		if a.SinceUnixNs != b.SinceUnixNs {
			return int(max(-1, min(1, a.SinceUnixNs-b.SinceUnixNs)))
		}
		return bytes.Compare(a.bytes, b.bytes)
	})
	i := &Import{Ref: exports[0].Ref, Service: proto.CloneOf(all[0].Service)}
	i.Service.Ref = &eventpb.ServiceRef{Namespace: i.Ref.Namespace, Name: DerivedName(i.Ref)}
	i.Service.Labels = map[string]string{LabelService: i.Ref.Name}
	i.Service.Annotations = map[string]string{"service.cilium.io/global": "true"}
	for n, s := range all {
		i.Clusters = append(i.Clusters, s.cluster)
		if n > 0 {
			i.compare(v, &s, &all[0])
		}
	}
	i.selectOwn(v)
	return i
}

// compare records the conflicts of a later export with the oldest one. It adds the ports
// that only the later one has; they lead to the backends of clusters with these ports.
func (i *Import) compare(v fsm.View, s, oldest *clusterExport) {
	conflict := func(reason, what string) {
		i.Conflicts = append(i.Conflicts, Conflict{reason, fmt.Sprintf("%s in cluster %s; the older export, in cluster %s, wins", what, nameOf(v, s.cluster), nameOf(v, oldest.cluster))})
	}
	a, b := s.Service, i.Service
	if a.Headless != b.Headless {
		conflict("TypeConflict", "the service is headless in one cluster and has an address")
	}
	switch {
	case (a.AffinitySeconds == 0) != (b.AffinitySeconds == 0):
		conflict("SessionAffinityConflict", "another sessionAffinity")
	case a.AffinitySeconds != b.AffinitySeconds:
		conflict("SessionAffinityConfigConflict", "another time of sessionAffinity")
	}
	if a.InternalLocal != b.InternalLocal {
		conflict("InternalTrafficPolicyConflict", "another internalTrafficPolicy")
	}
	if a.TrafficDistribution != b.TrafficDistribution {
		conflict("TrafficDistributionConflict", "another trafficDistribution")
	}
	if !slices.EqualFunc(a.Ports, oldest.Service.Ports, func(p, o *eventpb.ServicePort) bool { return proto.Equal(p, o) }) {
		conflict("PortConflict", "other ports")
	}
	for _, p := range a.Ports {
		taken := slices.ContainsFunc(b.Ports, func(o *eventpb.ServicePort) bool {
			return o.Name == "" || o.Name == p.Name || o.Protocol == p.Protocol && o.Port == p.Port
		})
		if !taken && (p.Name != "" || len(b.Ports) == 0) {
			b.Ports = append(b.Ports, proto.CloneOf(p))
		}
	}
}

func nameOf(v fsm.View, cluster string) string {
	if cluster == "" {
		return v.Cluster()
	}
	return cluster
}

// portElsewhere is the name of a port that no endpoint has. So no backend of this cluster
// serves it.
const portElsewhere = "other-clusters"

// selectOwn selects this cluster's backends, if the cluster exports the service.
func (i *Import) selectOwn(v fsm.View) {
	own, ok := v.Service(i.Ref)
	if !ok || !slices.Contains(i.Clusters, "") {
		return
	}
	i.Service.Selector, i.Service.SelectEndpoints, i.Service.HealthCheck = own.Set.Selector, own.Set.SelectEndpoints, own.Set.HealthCheck
	for _, p := range i.Service.Ports {
		at := slices.IndexFunc(own.Set.Ports, func(o *eventpb.ServicePort) bool { return o.Name == p.Name && o.Protocol == p.Protocol })
		if at < 0 {
			at = slices.IndexFunc(own.Set.Ports, func(o *eventpb.ServicePort) bool { return o.Port == p.Port && o.Protocol == p.Protocol })
		}
		if at < 0 {
			p.TargetName = portElsewhere
			continue
		}
		target := own.Set.Ports[at]
		if p.TargetPort, p.TargetName = target.TargetPort, target.TargetName; p.TargetPort == 0 && p.TargetName == "" {
			p.TargetPort = target.Port
		}
	}
}

var derivedServices = index.Services(IsDerived)

// Changes returns the events that update the derived services to match the exports. It is
// for clusters where Kubernetes does not assign their addresses.
func Changes(v fsm.View) (events []*eventpb.Event) {
	wanted := map[fsm.ServiceRef]bool{}
	for i := range Imports(v) {
		wanted[fsm.ServiceRef{Namespace: i.Service.Ref.Namespace, Name: i.Service.Ref.Name}] = true
		if !v.SameService(i.Service) {
			events = append(events, &eventpb.Event{Payload: &eventpb.Event_ServiceSet{ServiceSet: i.Service}})
		}
	}
	for _, x := range derivedServices.In(v) {
		if !wanted[x.Ref] {
			events = append(events, &eventpb.Event{Payload: &eventpb.Event_ServiceDeleted{ServiceDeleted: &eventpb.ServiceDeleted{Ref: x.Set.Ref}}})
		}
	}
	return events
}
