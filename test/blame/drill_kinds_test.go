package blame

import (
	"fmt"
	"slices"
	"strings"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/testkit/testcluster"
)

// outageKind is one way to break an application.
type outageKind struct {
	name string
	// build makes a working application, and returns the function that breaks it.
	build func(*scene) func() fault
	// cutsNodes says that it breaks all traffic between the nodes.
	cutsNodes bool
}

// fault is what has broken a scene, and what the entry of `audit outages` must say about it.
type fault struct {
	repair func()
	// partial says that some requests still succeed.
	partial bool
	// The entry must have one of kinds, the revision as its cause, a link to to, and one of names in its text. A field that is
	// empty asks for nothing, but without a revision the entry may blame no event.
	kinds    []string
	revision uint64
	to       string
	names    []string
}

var outageKinds = []outageKind{
	{name: "service-name-gone", build: serviceNameIsGone},
	{name: "outside-name-gone", build: outsideNameIsGone},
	{name: "deleted-for-pod", build: serviceIsDeleted((*scene).podsDialWeb)},
	{name: "deleted-for-host", build: serviceIsDeleted((*scene).hostDialsWeb)},
	{name: "deleted-for-outside", build: serviceIsDeleted((*scene).outsideDialsWeb)},
	{name: "no-backend-for-pod", build: selectorIsMistyped((*scene).podsDialWeb)},
	{name: "no-backend-for-host", build: selectorIsMistyped((*scene).hostDialsWeb)},
	{name: "no-backend-for-outside", build: selectorIsMistyped((*scene).outsideDialsWeb)},
	{name: "upload-hangs", build: uploadHangs},
	{name: "backend-refuses", build: oneBackendFails((*scene).refuseAt)},
	{name: "backend-mute", build: oneBackendFails((*scene).muteAt)},
	{name: "node-blocked", build: serverBlocksOneNode},
	{name: "random-share", build: serverDropsAShare},
	{name: "node-firewall", build: nodeFirewallDrops},
	{name: "policy", build: policyDenies},
	{name: "tunnel-blocked", build: tunnelLoses(0), cutsNodes: true},
	{name: "tunnel-mtu", build: tunnelLoses(1400), cutsNodes: true},
}

// misses returns what an entry lacks of the right cause, or "".
func (f fault) misses(o *varvev1.Outage) string {
	var wants []string
	if !slices.Contains(f.kinds, o.Kind) {
		wants = append(wants, "the kind "+strings.Join(f.kinds, " or "))
	}
	if o.Cause.GetRevision() != f.revision {
		wants = append(wants, fmt.Sprint("the cause at revision ", f.revision))
	}
	if f.to != "" && !slices.ContainsFunc(o.Links, func(l *varvev1.BrokenLink) bool { return l.To == f.to }) {
		wants = append(wants, "a link to "+f.to)
	}
	text := outageText(o)
	if f.names != nil && !slices.ContainsFunc(f.names, func(name string) bool { return strings.Contains(text, name) }) {
		wants = append(wants, "the name "+strings.Join(f.names, " or "))
	}
	if !o.Open {
		wants = append(wants, "to be open")
	}
	return strings.Join(wants, ", ")
}

func (s *scene) webService() string { return "service:" + s.namespace + "/web" }

func (s *scene) withoutNamespace(pod string) string { return strings.TrimPrefix(pod, s.namespace+"/") }

func serviceNameIsGone(s *scene) func() fault {
	name := "web." + s.namespace + ".svc.cluster.local"
	s.serveWeb(2, s.nodes...)
	s.dialByName(name, s.vip, 80)
	return func() fault {
		revision := s.deleteService()
		s.drill.names.Delete(name + ".")
		repair := func() {
			s.selectApp("web")
			s.drill.names.Store(name+".", s.vip)
		}
		return fault{repair: repair, kinds: []string{"dns", "service"}, revision: revision, names: []string{name, s.namespace + "/web"}}
	}
}

func outsideNameIsGone(s *scene) func() fault {
	name := "db." + s.namespace + ".example.com"
	s.serveOutside()
	s.dialByName(name, s.outsideAddr, s.outsidePort)
	return func() fault {
		s.drill.names.Delete(name + ".")
		return fault{repair: func() { s.drill.names.Store(name+".", s.outsideAddr) }, kinds: []string{"dns"}, to: name}
	}
}

func serviceIsDeleted(addClients func(*scene)) func(*scene) func() fault {
	return serviceChanges(addClients, (*scene).deleteService)
}

func selectorIsMistyped(addClients func(*scene)) func(*scene) func() fault {
	return serviceChanges(addClients, func(s *scene) uint64 { return s.selectApp("wbe") })
}

func serviceChanges(addClients func(*scene), change func(*scene) uint64) func(*scene) func() fault {
	return func(s *scene) func() fault {
		s.serveWeb(2, s.someNodes()...)
		addClients(s)
		return func() fault {
			return fault{revision: change(s), repair: func() { s.selectApp("web") }, kinds: []string{"service"}, to: s.webService()}
		}
	}
}

// uploadHangs lets the handshake pass. The client then sends its first full segment again and again.
func uploadHangs(s *scene) func() fault {
	s.dialFromPods("client", s.serveOutside(), s.someNodes()...)
	return func() fault {
		repair := s.dropIn(s.outside.NS, "input", fmt.Sprintf("tcp dport %d meta length > 1000", s.outsidePort))
		return fault{repair: repair, kinds: []string{"transfer"}, to: s.outsideAddr.String()}
	}
}

func oneBackendFails(fail func(*scene, *pod) (repair func())) func(*scene) func() fault {
	return func(s *scene) func() fault {
		p := pick(s.r, s.serveWeb(pick(s.r, 2, 3, 5, 10, 10), s.nodes...)...)
		s.podsDialWeb()
		return func() fault {
			names := []string{s.withoutNamespace(p.name)}
			return fault{repair: fail(s, p), partial: true, kinds: []string{"server"}, to: s.webService(), names: names}
		}
	}
}

func (s *scene) refuseAt(p *pod) (repair func()) {
	s.Must(p.listener.Close())
	return func() { s.listen(p) }
}

func (s *scene) muteAt(p *pod) (repair func()) { return s.dropIn(p.NS, "input", "tcp dport 8080") }

// serverBlocksOneNode has clients on both nodes in each wave, since they do not use the tunnel.
func serverBlocksOneNode(s *scene) func() fault {
	s.dialFromPods("client", s.serveOutside(), s.n1, s.n2)
	blocked := pick(s.r, s.clients...)
	return func() fault {
		return fault{
			repair:  s.dropIn(s.outside.NS, "input", fmt.Sprintf("ip saddr %s tcp dport %d", blocked.node.Addr, s.outsidePort)),
			partial: true,
			kinds:   []string{"server", "network"},
			to:      s.outsideAddr.String(),
			names:   []string{blocked.node.Name, s.withoutNamespace(blocked.name)},
		}
	}
}

// serverDropsAShare chooses by the source port, so that a repeated SYN is dropped too.
func serverDropsAShare(s *scene) func() fault {
	s.dialFromPods("client", s.serveOutside(), s.someNodes()...)
	match := fmt.Sprintf("tcp dport %d jhash tcp sport mod 100 seed 1 < %d", s.outsidePort, pick(s.r, 10, 10, 20, 50, 80))
	return func() fault {
		repair := s.dropIn(s.outside.NS, "input", match)
		return fault{repair: repair, partial: true, kinds: []string{"server", "network"}, to: s.outsideAddr.String()}
	}
}

func nodeFirewallDrops(s *scene) func() fault {
	node := pick(s.r, s.nodes...)
	s.dialFromPods("client", s.serveOutside(), node)
	return func() fault {
		repair := s.dropIn(node.NS, "forward", fmt.Sprint("tcp dport ", s.outsidePort))
		return fault{repair: repair, kinds: []string{"firewall"}, to: s.outsideAddr.String(), names: []string{node.Name}}
	}
}

func policyDenies(s *scene) func() fault {
	const isolation = `{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: tighten, namespace: NS}, spec: %s}`
	s.serveWeb(2, s.someNodes()...)
	s.podsDialWeb()
	spec := pick(s.r, `{podSelector: {matchLabels: {app: web}}}`, `{podSelector: {matchLabels: {app: client}}, policyTypes: [Egress]}`)
	return func() fault {
		revision, repair := s.applyPolicy(fmt.Sprintf(isolation, spec))
		return fault{repair: repair, kinds: []string{"policy"}, revision: revision, to: s.webService()}
	}
}

// tunnelLoses drops the tunnel's packets that are longer than some bytes. It breaks two connections, in opposite directions.
func tunnelLoses(longerThan uint32) func(*scene) func() fault {
	return func(s *scene) func() fault {
		s.serveWeb(2, s.n2)
		db := s.listen(s.startPod("db", s.n1))
		s.dialFromPods("client", s.vip.String()+":80", s.n1)
		s.dialFromPods("batch", db.addr.String()+":8080", s.n2)
		return func() fault {
			s.Must(s.n2.LoseLarge(testcluster.In, longerThan), s.n2.LoseLarge(testcluster.Out, longerThan))
			return fault{repair: s.repairLink, kinds: []string{"network"}, to: s.webService(), names: []string{s.n1.Name, s.n2.Name}}
		}
	}
}
