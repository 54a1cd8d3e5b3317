package policy

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/varve-net/varve/log/eventpb"
)

var (
	toPortsSchema = schema{
		fields: []string{"ports", "rules", "serverNames"},
		unsupported: map[string]refusal{
			"listener":       {"varve does not use Envoy", "remove it, which allows whatever the ports allow"},
			"terminatingTLS": {"varve does not decrypt TLS connections", "remove it, together with the rules that need it"},
			"originatingTLS": {"varve does not decrypt TLS connections", "remove it, together with the rules that need it"},
		},
	}
	toPortsDenySchema = schema{
		fields:      []string{"ports"},
		unsupported: map[string]refusal{"rules": {"a deny rule denies whole ports", "remove rules"}},
	}
	portSchema = schema{fields: []string{"port", "endPort", "protocol"}}
)

var protocols = map[string][]uint8{
	"":     {ProtoTCP, ProtoUDP, ProtoSCTP},
	"ANY":  {ProtoTCP, ProtoUDP, ProtoSCTP},
	"TCP":  {ProtoTCP},
	"UDP":  {ProtoUDP},
	"SCTP": {ProtoSCTP},
}

// portless lists protocols without ports that Cilium knows. None is supported.
var portless = []string{"VRRP", "IGMP", "GRE", "IPIP", "IPV6", "ESP", "AH"}

// ciliumPorts reads toPorts or icmps into pb. It reports whether the rule names ports, even
// if it selects none.
func (w *walker) ciliumPorts(o object, section Section, pb *eventpb.Rule) bool {
	toPorts, tp := o.get("toPorts")
	icmps, ip := o.get("icmps")
	if toPorts != nil && icmps != nil && len(toPorts.items) > 0 && len(icmps.items) > 0 {
		w.invalid(icmps.line, ip, "cannot be combined with toPorts", "write one rule for each")
	}
	given := false
	if toPorts != nil {
		for i, v := range w.list(toPorts, tp, maxPorts) {
			given = true
			pb.Ports = append(pb.Ports, w.toPorts(v, indexPath(tp, i), section)...)
		}
	}
	if icmps != nil {
		for i, v := range w.list(icmps, ip, maxPorts) {
			given = true
			pb.Ports = append(pb.Ports, w.icmps(v, indexPath(ip, i))...)
		}
	}
	pb.Ports = uniquePorts(pb.Ports)
	pb.NoPort = given && len(pb.Ports) == 0
	return given
}

func uniquePorts(in []*eventpb.Port) []*eventpb.Port {
	type key struct {
		protocol, first, last uint32
		name, dns, l7         string
	}
	seen := make(map[key]bool, len(in))
	return slices.DeleteFunc(in, func(p *eventpb.Port) bool {
		k := key{p.Protocol, p.First, p.Last, p.Name, dnsKey(p.Dns), l7Key(p)}
		duplicate := seen[k]
		seen[k] = true
		return duplicate
	})
}

// toPorts reads one entry of toPorts.
func (w *walker) toPorts(v *value, path string, section Section) []*eventpb.Port {
	s := toPortsSchema
	if section.Denies() {
		s = toPortsDenySchema
	}
	o, ok := w.object(v, path, s)
	if !ok {
		return nil
	}
	var out []*eventpb.Port
	ports, p := o.get("ports")
	if ports != nil {
		for i, item := range w.list(ports, p, maxPortsEntry) {
			out = append(out, w.ciliumPort(item, indexPath(p, i), section)...)
		}
	}
	neverMatches := func(p *eventpb.Port) bool { return p.Name != "" && !checkPortName(p.Name) }
	if section.Denies() {
		return slices.DeleteFunc(out, neverMatches)
	}
	var within l7
	rules, p := o.get("rules")
	if rules != nil {
		within = w.l7Rules(rules, p, section, out)
	}
	names, canMatch := w.serverNames(o, rules, out)
	if !canMatch {
		return nil
	}
	out = slices.DeleteFunc(out, neverMatches)
	for _, port := range out {
		port.Dns, port.Http, port.ServerNames = within.dns, within.http, names
	}
	return out
}

func (w *walker) ciliumPort(v *value, path string, section Section) []*eventpb.Port {
	o, ok := w.object(v, path, portSchema)
	if !ok {
		return nil
	}
	protos := w.ciliumProtocol(o)
	end, endPath := o.get("endPort")
	var last int64
	if end != nil {
		last, _ = w.integer(end, endPath, 0, 65535)
	}
	port, p := o.get("port")
	if port == nil {
		if protos != nil { // nil: an invalid protocol, which may have no ports
			w.stricter(v.line, p, "missing", `write "0" for every port`)
		}
		return nil
	}
	text := port.text
	if port.kind == kindInt {
		w.warn(port.line, p, "a number; Kubernetes wants a string", "write "+strconv.Quote(text))
	} else if text, ok = w.str(port, p); !ok {
		return nil
	}
	if portNameSchema.MatchString(text) {
		if !checkPortName(text) {
			w.warnOfPortName(port.line, p, text)
		}
		if last > 0 && section.Denies() {
			w.warn(end.line, endPath, fmt.Sprintf("beside a name, the rule also denies the ports 1 to %d", last), "start the range with a number")
			return append(namedPorts(protos, text), portRange(protos, 1, uint32(last))...)
		}
		if last > 0 {
			w.warn(end.line, endPath, "beside a name, the rule allows only the named port", "start the range with a number")
		}
		return namedPorts(protos, text)
	}
	first, ok := portNumber(text)
	if !ok {
		w.invalid(port.line, p, fmt.Sprintf("%q is neither a port number nor a port name", text),
			"use 0 to 65535 without leading zeros, or at most 15 letters, digits and single '-' with at least one letter")
		return nil
	}
	switch {
	case first == 0 && last > 0 && section.Denies():
		w.warn(end.line, endPath, "beside port 0, the rule denies all ports", `start the range at "1"`)
		return portRange(protos, 0, 65535)
	case first == 0 && last > 0:
		w.warn(end.line, endPath, fmt.Sprintf("beside port 0, Cilium allows all ports, and varve 1 to %d", last), `start the range at "1"`)
		first = 1
	case first == 0:
		return portRange(protos, 0, 65535)
	case last > 0 && last < first:
		w.warn(end.line, endPath, fmt.Sprintf("lower than port: the rule is only for port %d", first), "write a last port that is not below the first, or remove it")
		last = first
	case last == 0:
		last = first
	}
	return portRange(protos, uint32(first), uint32(last))
}

func namedPorts(protos []uint8, name string) []*eventpb.Port {
	var out []*eventpb.Port
	for _, proto := range protos {
		out = append(out, &eventpb.Port{Protocol: uint32(proto), Name: strings.ToLower(name)})
	}
	return out
}

func portRange(protos []uint8, first, last uint32) []*eventpb.Port {
	var out []*eventpb.Port
	for _, proto := range protos {
		out = append(out, &eventpb.Port{Protocol: uint32(proto), First: first, Last: last})
	}
	return out
}

// portNumber parses a decimal port number. It refuses leading zeros, because some programs read such numbers as octal.
func portNumber(s string) (int64, bool) {
	n, err := strconv.ParseUint(s, 10, 16)
	if err != nil || strconv.FormatUint(n, 10) != s {
		return 0, false
	}
	return int64(n), true
}

// ciliumProtocol reads the field protocol. It returns nil if it has reported a problem.
func (w *walker) ciliumProtocol(o object) []uint8 {
	v, p := o.get("protocol")
	if v == nil {
		return protocols["ANY"]
	}
	s, ok := w.str(v, p)
	if !ok {
		return nil
	}
	upper := strings.ToUpper(s)
	protos, ok := protocols[upper]
	switch port, _ := o.get("port"); {
	case ok:
	case strings.HasPrefix(upper, "ICMP"):
		w.invalid(v.line, p, "a protocol without ports", "name the types under icmps")
	case !slices.Contains(portless, upper):
		w.invalid(v.line, p, fmt.Sprintf("unknown protocol %q", s), "use TCP, UDP, SCTP or ANY")
	case port != nil && port.text != "0" && port.text != "":
		w.invalid(v.line, p, upper+" has no ports", "remove port")
	default:
		w.unsupported(v.line, p, "protocol "+upper+" is not supported", "use TCP, UDP, SCTP or ANY")
	}
	return protos
}
