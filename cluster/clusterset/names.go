package clusterset

import (
	"net/netip"
	"strings"

	"golang.org/x/net/dns/dnsmessage"

	"github.com/varve-net/varve/fsm"
)

// Zone is the domain for exported services. Each has this name in every cluster:
// SERVICE.NAMESPACE.svc.clusterset.local.
const Zone = "clusterset.local"

// TTL is how long an answer is valid, in seconds. That includes negative answers.
const TTL = 5

// schema is the version of the specification for these names (KEP-1645) that the answers
// follow.
const schema = "1.0.0"

var (
	zone = dnsmessage.MustNewName(Zone + ".")
	soa  = dnsmessage.Resource{
		Header: dnsmessage.ResourceHeader{Name: zone, Class: dnsmessage.ClassINET, TTL: TTL},
		Body:   &dnsmessage.SOAResource{NS: zone, MBox: zone, Serial: 1, Refresh: 7200, Retry: 1800, Expire: 86400, MinTTL: TTL},
	}
)

// Answer answers a DNS question. If the response would have more than size bytes, it is
// sent without records and marked as truncated. Then the client asks again over TCP.
func Answer(v fsm.View, id uint16, recursion bool, q dnsmessage.Question, size int) ([]byte, error) {
	h := dnsmessage.Header{ID: id, Response: true, RecursionDesired: recursion}
	name, in := strings.CutSuffix(strings.ToLower(q.Name.String()), "."+Zone+".")
	if !in && strings.ToLower(q.Name.String()) != Zone+"." {
		// After such an answer, resolvers ask the next server.
		h.RCode = dnsmessage.RCodeRefused
		return build(h, q, nil)
	}
	h.Authoritative = true
	var records []dnsmessage.Resource
	if !in && q.Type == dnsmessage.TypeSOA {
		records = append(records, soa)
	}
	if in {
		found, exists := lookup(v, name)
		if !exists {
			h.RCode = dnsmessage.RCodeNameError
		}
		for _, f := range found {
			if r, ok := f.record(q); ok {
				records = append(records, r)
			}
		}
	}
	out, err := build(h, q, records)
	if err == nil && len(out) > size {
		h.Truncated = true
		return build(h, q, nil)
	}
	return out, err
}

func build(h dnsmessage.Header, q dnsmessage.Question, answers []dnsmessage.Resource) ([]byte, error) {
	m := dnsmessage.Message{Header: h, Questions: []dnsmessage.Question{q}, Answers: answers}
	if h.Authoritative && len(answers) == 0 && !h.Truncated {
		m.Authorities = []dnsmessage.Resource{soa}
	}
	return m.Pack()
}

// recordData is an address for a name, a port with the name of its host, or a text.
type recordData struct {
	addr   netip.Addr
	target string // relative to the zone
	port   uint16
	text   string
}

func (f recordData) record(q dnsmessage.Question) (dnsmessage.Resource, bool) {
	r := dnsmessage.Resource{Header: dnsmessage.ResourceHeader{Name: q.Name, Class: dnsmessage.ClassINET, TTL: TTL}}
	switch {
	case f.text != "" && (q.Type == dnsmessage.TypeTXT || q.Type == dnsmessage.TypeALL):
		r.Body = &dnsmessage.TXTResource{TXT: []string{f.text}}
	case f.target != "" && (q.Type == dnsmessage.TypeSRV || q.Type == dnsmessage.TypeALL):
		target, err := dnsmessage.NewName(f.target + "." + Zone + ".")
		r.Body = &dnsmessage.SRVResource{Weight: 1, Port: f.port, Target: target}
		return r, err == nil
	case f.addr.Is4() && (q.Type == dnsmessage.TypeA || q.Type == dnsmessage.TypeALL):
		r.Body = &dnsmessage.AResource{A: f.addr.As4()}
	case f.addr.Is6() && (q.Type == dnsmessage.TypeAAAA || q.Type == dnsmessage.TypeALL):
		r.Body = &dnsmessage.AAAAResource{AAAA: f.addr.As16()}
	default:
		return r, false
	}
	return r, true
}

// lookup finds a name relative to the zone:
//
//	SERVICE.NAMESPACE.svc                  the service's address; for a headless service, those of its backends
//	HOST.CLUSTER.SERVICE.NAMESPACE.svc     a backend of a headless service
//	_PORT._PROTOCOL.SERVICE.NAMESPACE.svc  its ports, for SRV
//	dns-version                            the schema, for TXT
func lookup(v fsm.View, name string) (out []recordData, exists bool) {
	if name == "dns-version" {
		return []recordData{{text: schema}}, true
	}
	labels := strings.Split(name, ".")
	n := len(labels)
	if labels[n-1] != "svc" {
		return nil, false
	}
	if n < 3 {
		return nil, true
	}
	of := fsm.ServiceRef{Namespace: labels[n-2], Name: labels[n-3]}
	x, ok := v.Service(fsm.ServiceRef{Namespace: of.Namespace, Name: DerivedName(of)})
	if !ok {
		return nil, false
	}
	base := strings.Join(labels[n-3:], ".")
	switch more := labels[:n-3]; {
	case len(more) == 0 && !x.Set.Headless:
		for _, a := range x.ClusterIPs {
			out = append(out, recordData{addr: a})
		}
		return out, true
	case len(more) == 0:
		for _, h := range hosts(v, x) {
			out = append(out, recordData{addr: h.addr})
		}
	case len(more) == 2 && strings.HasPrefix(more[0], "_"):
		return ports(v, x, base, strings.TrimPrefix(more[0], "_"), strings.TrimPrefix(more[1], "_"))
	case len(more) == 2 && x.Set.Headless:
		for _, h := range hosts(v, x) {
			if h.name == more[0]+"."+more[1] {
				out = append(out, recordData{addr: h.addr})
			}
		}
	}
	return out, len(out) > 0
}

// host is a backend of a headless service.
type host struct {
	name  string // HOST.CLUSTER
	addr  netip.Addr
	ports []fsm.BackendPort
}

// hosts returns the backends of a headless service that accept connections. It returns those
// of a silent cluster only if there are no others.
func hosts(v fsm.View, x *fsm.Service) []host {
	var heard, silent []host
	for l, b := range v.BackendsOf(x.Ref) {
		if !b.Usable() {
			continue
		}
		name := strings.ToLower(b.Hostname)
		if name == "" { // the same name as in Kubernetes
			name = strings.NewReplacer(".", "-", ":", "-").Replace(b.Addr.String())
		}
		h := host{name + "." + nameOf(v, l.Cluster()), b.Addr, l.Ports}
		if of, ok := v.RemoteCluster(l.Cluster()); ok && of.Silent {
			silent = append(silent, h)
		} else {
			heard = append(heard, h)
		}
	}
	if len(heard) == 0 {
		return silent
	}
	return heard
}

func ports(v fsm.View, x *fsm.Service, base, name, protocol string) (out []recordData, exists bool) {
	for _, p := range x.Set.Ports {
		if p.Name != name || map[uint32]string{6: "tcp", 17: "udp", 132: "sctp"}[p.Protocol] != protocol {
			continue
		}
		if !x.Set.Headless {
			return []recordData{{target: base, port: uint16(p.Port)}}, true
		}
		for _, h := range hosts(v, x) {
			for _, own := range h.ports { // clients connect to the backend itself
				if own.Name == p.Name && uint32(own.Protocol) == p.Protocol {
					out = append(out, recordData{target: h.name + "." + base, port: own.Port})
				}
			}
		}
		return out, len(out) > 0
	}
	return nil, false
}
