package fsm

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/varve-net/varve/fsm/vip"
	"github.com/varve-net/varve/internal/x/phrase"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// The functions of this file sum a row up in one line, for Row.Text.

// phrases are the parts of a text.
type phrases []string

func (p *phrases) addf(format string, args ...any) { *p = append(*p, fmt.Sprintf(format, args...)) }

func (p *phrases) addIf(condition bool, text string) {
	if condition {
		*p = append(*p, text)
	}
}

func addEach[T fmt.Stringer](p *phrases, prefix string, all []T) {
	for _, x := range all {
		*p = append(*p, prefix+x.String())
	}
}

func (p phrases) String() string { return strings.Join(p, ", ") }

func namespaceText(n *Namespace, _ formatTime) string { return "labels " + phrase.Labels(n.Labels) }

func nodeText(n *Node, _ formatTime) string {
	var p phrases
	p.addIf(n.Left, "left")
	addEach(&p, "", n.Addresses)
	addEach(&p, "local ", n.LocalAddresses)
	addEach(&p, "gateway ", n.Gateways)
	addEach(&p, "endpoints in ", n.EndpointCIDRs)
	p.addIf(n.KubeAPIServer, "kube-apiserver")
	p.addIf(n.Enforcement != EnforceDefault, n.Enforcement.Setting())
	p.addIf(vip.IsDirectMode(n.LBMode), "bpf-lb-mode="+n.LBMode)
	return cmp.Or(p.String(), "no address")
}

func countersText(n *Node, _ formatTime) string {
	return fmt.Sprintf("fact %d, DNS fact %d, next endpoint id %d", n.JournalSeq, n.DNSSeq, n.NextEndpointID)
}

func identityText(i *Identity, _ formatTime) string {
	if i.ReleasedRevision != 0 {
		return i.Labels.String() + ", released"
	}
	return i.Labels.String()
}

func (p *phrases) addWorkload(labels map[string]string, serviceAccount string, ports []NamedPort) {
	p.addf("labels %s", phrase.Labels(labels))
	p.addIf(serviceAccount != "default", "service account "+serviceAccount)
	for _, port := range ports {
		p.addf("port %s %d", port.Name, port.Port)
	}
}

func endpointText(e *Endpoint, _ formatTime) string {
	var p phrases
	p.addf("node %s, id %d, identity %d", e.Node, e.ID, e.Identity)
	addEach(&p, "", e.addresses())
	if e.Cluster() == "" { // only its identity has the labels of a remote endpoint
		p.addWorkload(e.Labels, e.ServiceAccount, e.NamedPorts)
	}
	addEach(&p, "host port ", e.HostPorts)
	p.addf("incarnation %d", e.Incarnation)
	return p.String()
}

func workloadText(w *Workload, _ formatTime) string {
	p := phrases{"uid " + w.UID}
	p.addWorkload(w.Labels, w.ServiceAccount, w.NamedPorts)
	return p.String()
}

func policyText(p *Policy, _ formatTime) string {
	return fmt.Sprintf("%s, set at revision %d", policy.SummarizeRules(p.Set), p.Revision)
}

func nameText(n *Name, format formatTime) string {
	var p phrases
	for _, a := range n.Addresses {
		if a.ExpiresNS == UntilClosed {
			p.addf("%s", a.Addr)
		} else {
			p.addf("%s until %s", a.Addr, format(a.ExpiresNS))
		}
	}
	if len(n.Chain) > 0 {
		return p.String() + " through " + strings.Join(n.Chain, ", ")
	}
	return p.String()
}

func restoreText(t *tables) string {
	s := t.underWay()
	return fmt.Sprintf("under way on node %s, parts: %d", s.Node, s.Parts)
}

func sessionText(x *session, format formatTime) string {
	return fmt.Sprintf("of %s, used at %s, newest numbers from %d", x.owner, format(x.usedNS), x.last*blockAnswers)
}

func answersText(a *answers, _ formatTime) string {
	return fmt.Sprintf("the newest has revision %d", slices.Max(a.revisions[:]))
}

func noteText(n *Note, format formatTime) string { return "written at " + format(n.TimeNS) }

func rewindText(r *Rewind, _ formatTime) string {
	return fmt.Sprintf("node %s continued from a copy; the log had reached revision %d", r.Node, r.Known)
}

func credentialText(c *Credential, format formatTime) string {
	var p phrases
	p.addf("%s with role %s", strings.ToLower(c.Kind.String()), strings.ToLower(strings.TrimPrefix(c.Role.String(), "ROLE_")))
	p.addIf(c.Name != "", "for "+c.Name)
	p.addIf(c.Worker, "only for workers")
	p.addIf(c.Scope != nil, phrase.Permissions(c.Scope))
	p.addIf(c.ExpiresNS != 0, "until "+format(c.ExpiresNS))
	return p.String()
}

func settingsText(t *tables) string {
	s := t.settings
	return fmt.Sprintf("endpoints in %s (/%d per node) and %s (/%d per node), services in %s and %s",
		s.IPv4Pool.CIDR, s.IPv4Pool.MaskSize, s.IPv6Pool.CIDR, s.IPv6Pool.MaskSize, s.ServiceIPv4, s.ServiceIPv6)
}

func correctionsText(t *tables) string {
	var p phrases
	for _, x := range Corrections() {
		p.addIf(t.corrected(x), x.String())
	}
	return p.String()
}

func serviceText(x *Service, _ formatTime) string {
	var p phrases
	p.addIf(x.Set.Type == eventpb.ServiceType_EXTERNAL_NAME, "alias of "+x.Set.ExternalName)
	p.addIf(x.Set.Headless, "headless")
	addEach(&p, "", x.ClusterIPs)
	addEach(&p, "external ", x.ExternalIPs)
	addEach(&p, "load balancer ", x.LoadBalancerIPs)
	for _, port := range x.Set.Ports {
		p.addf("port %d/%s", port.Port, policy.ProtocolName(uint8(port.Protocol)))
		p.addIf(port.NodePort != 0, fmt.Sprint("node port ", port.NodePort))
	}
	p.addIf(len(x.Set.Selector) > 0, "selector "+phrase.Labels(x.Set.Selector))
	return cmp.Or(p.String(), "no address")
}

func backendListText(l *BackendList, _ formatTime) string {
	p := phrases{"of service " + l.Service}
	for _, port := range l.Ports {
		p.addf("port %d/%s", port.Port, policy.ProtocolName(port.Protocol))
	}
	p.addf("%d ready", l.Ready)
	return p.String()
}

func backendText(b *Backend, _ formatTime) string {
	var p phrases
	p.addIf(b.Ready, "ready")
	p.addIf(!b.Ready, "not ready")
	p.addIf(b.Terminating, "terminating")
	p.addIf(b.FailedBy != "", "fails the health check of node "+b.FailedBy)
	p.addIf(b.Dead, "its machine is dead")
	p.addIf(b.Name != "", "endpoint "+b.Name)
	p.addIf(b.Node != "", "node "+b.Node)
	return p.String()
}

func clusterText(x *Cluster, _ formatTime) string {
	p := phrases{"at " + strings.Join(x.Addresses, " ")}
	addEach(&p, "endpoints in ", x.Ranges)
	p.addIf(len(x.Namespaces) > 0, "sees the namespaces "+strings.Join(x.Namespaces, " "))
	return p.String()
}

func reportText(x *Cluster, _ formatTime) string {
	var p phrases
	p.addf("known up to its revision %d", x.RemoteRevision)
	p.addIf(x.Silent, "does not answer")
	return p.String()
}

func groupText(g *Group, _ formatTime) string {
	var p phrases
	p.addf("addresses: %d", len(g.Members))
	p.addIf(g.Failure != "", "its provider fails: "+g.Failure)
	return p.String()
}

func exportText(x *Export, format formatTime) string { return "exported since " + format(x.SinceNS) }

func edgeText(o *VIPConfig, _ formatTime) string {
	kinds := vip.Kinds()
	p := phrases{kinds[slices.IndexFunc(kinds, func(k vip.Kind) bool { return k.Kind == o.Set.Ref.Kind })].Name}
	addEach(&p, "", o.ranges)
	p.addf("set at revision %d", o.Revision)
	return p.String()
}

func announcerText(a *Announcer, _ formatTime) string {
	p := phrases{"node " + cmp.Or(a.Node, "none")}
	p.addIf(a.Reason != "", "moved: "+a.Reason)
	return p.String()
}
