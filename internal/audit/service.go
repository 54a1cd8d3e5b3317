package audit

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/varve-net/varve/internal/x/phrase"
	"github.com/varve-net/varve/log/eventpb"
)

// maxListedBackends limits how many backends the text of an event lists.
const maxListedBackends = 8

// serviceText describes a ServiceSet in one line.
func serviceText(name string, set *eventpb.ServiceSet) string {
	text := "sets service " + name
	switch {
	case set.Type == eventpb.ServiceType_EXTERNAL_NAME:
		return text + ", an alias of " + set.ExternalName
	case set.Headless:
		return text + ", headless"
	case len(set.ClusterIps) > 0:
		text += " at " + addresses(set.ClusterIps)
	}
	if more := slices.Concat(set.ExternalIps, set.LoadBalancerIps); len(more) > 0 {
		text += ", from outside the cluster at " + addresses(more)
	}
	var ports []string
	for _, p := range set.Ports {
		port := fmt.Sprintf("%d/%s", p.Port, protocolText(p.Protocol))
		if p.NodePort != 0 {
			port += fmt.Sprintf(" (node port %d)", p.NodePort)
		}
		ports = append(ports, port)
	}
	if len(ports) > 0 {
		text += ", port " + strings.Join(ports, ", ")
	}
	if len(set.Selector) > 0 {
		text += ", for endpoints with " + phrase.Labels(set.Selector)
	}
	return text
}

func protocolText(protocol uint32) string {
	switch protocol {
	case 6:
		return "TCP"
	case 17:
		return "UDP"
	case 132:
		return "SCTP"
	}
	return fmt.Sprint(protocol)
}

// backendsText describes a BackendsChanged in one line.
func backendsText(name string, p *eventpb.BackendsChanged) string {
	var parts []string
	if p.Replace {
		parts = append(parts, "replaces all backends")
	}
	for i, b := range p.Changed {
		if i == maxListedBackends {
			parts = append(parts, fmt.Sprintf("%d more", len(p.Changed)-i))
			break
		}
		state := "is not ready"
		switch {
		case b.Ready:
			state = "is ready"
		case b.Terminating && b.Serving:
			state = "is terminating but still serves"
		case b.Terminating:
			state = "is terminating"
		}
		a, _ := netip.AddrFromSlice(b.Address)
		parts = append(parts, fmt.Sprintf("%s %s", a, state))
	}
	if n := len(p.Removed); n > maxListedBackends {
		parts = append(parts, fmt.Sprintf("%d removed", n))
	} else if n > 0 {
		parts = append(parts, addresses(p.Removed)+" removed")
	}
	if len(parts) == 0 {
		parts = append(parts, "only its ports")
	}
	return fmt.Sprintf("changes backends of service %s (list %s): %s", p.Service, name, strings.Join(parts, ", "))
}

// checkedText describes a BackendsChecked in one line.
func checkedText(p *eventpb.BackendsChecked) string {
	var parts []string
	if len(p.Failed) > 0 {
		parts = append(parts, "no answer from "+addresses(p.Failed))
	}
	if len(p.Recovered) > 0 {
		parts = append(parts, "answers again from "+addresses(p.Recovered))
	}
	return fmt.Sprintf("node %s checks service %s/%s: %s", p.Node, p.GetService().GetNamespace(), p.GetService().GetName(), strings.Join(parts, ", "))
}
