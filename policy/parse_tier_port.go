package policy

import (
	"fmt"
	"math"
	"strings"

	"github.com/varve-net/varve/log/eventpb"
)

var (
	tierProtocolSchema = schema{
		fields: []string{"tcp", "udp", "sctp", "destinationNamedPort"},
		hints:  map[string]string{"destinationPort": "put it below tcp, udp or sctp", "icmp": "a rule without protocols covers ICMP"},
	}
	destinationSchema = schema{fields: []string{"destinationPort"}}
	tierPortSchema    = schema{fields: []string{"number", "range"}}
	tierRangeSchema   = schema{fields: []string{"start", "end"}}

	adminPortSchema   = schema{fields: []string{"portNumber", "portRange", "namedPort"}}
	adminNumberSchema = schema{fields: []string{"protocol", "port"}}
	adminRangeSchema  = schema{fields: []string{"protocol", "start", "end"}}

	adminProtocols = map[string]uint8{"TCP": ProtoTCP, "UDP": ProtoUDP, "SCTP": ProtoSCTP}
)

// tierProtocol reads an entry of a ClusterNetworkPolicy's protocols.
func (w *walker) tierProtocol(v *value, path string) []*eventpb.Port {
	name, v, path := w.oneField(v, path, tierProtocolSchema)
	switch name {
	case "":
		return nil
	case "destinationNamedPort":
		return w.tierNamedPort(v, path)
	}
	protocol := protocols[strings.ToUpper(name)]
	_, v, path = w.oneField(v, path, destinationSchema)
	if v == nil {
		return nil
	}
	if v.kind == kindInt {
		w.invalid(v.line, path, "must be a mapping, is a number", "write {number: "+v.text+"}")
		return nil
	}
	switch name, inner, at := w.oneField(v, path, tierPortSchema); name {
	case "number":
		n := w.requiredNumber(object{path, v}, name, 1, math.MaxUint16)
		return portRange(protocol, n, n)
	case "range":
		if o, ok := w.object(inner, at, tierRangeSchema); ok {
			return w.tierRange(o, protocol)
		}
	}
	return nil
}

// adminPort reads an entry of ports in the predecessors of ClusterNetworkPolicy.
func (w *walker) adminPort(v *value, path string) []*eventpb.Port {
	name, v, path := w.oneField(v, path, adminPortSchema)
	s := adminRangeSchema
	switch name {
	case "":
		return nil
	case "namedPort":
		return w.tierNamedPort(v, path)
	case "portNumber":
		s = adminNumberSchema
	}
	o, ok := w.object(v, path, s)
	if !ok {
		return nil
	}
	protocol := []uint8{ProtoTCP}
	if given, _ := o.get("protocol"); given != nil {
		protocol[0] = oneOfWords(w, o, "protocol", adminProtocols)
	}
	if name == "portRange" {
		return w.tierRange(o, protocol)
	}
	n := w.requiredNumber(o, "port", 1, math.MaxUint16)
	return portRange(protocol, n, n)
}

func (w *walker) tierRange(o object, protocol []uint8) []*eventpb.Port {
	start, end := w.requiredNumber(o, "start", 1, math.MaxUint16), w.requiredNumber(o, "end", 1, math.MaxUint16)
	switch {
	case end == 0: // reported already
	case start > end:
		w.invalid(o.v.line, o.path, fmt.Sprintf("start %d is above end %d", start, end), "swap them")
	case start == end:
		w.warn(o.v.line, o.path, "has only one port; Kubernetes refuses such a range", "write the port's number")
	}
	return portRange(protocol, start, end)
}

// tierNamedPort reads the name of a port, which may have any protocol. Kubernetes does not check the name, so one that
// no pod can have must not make the policy invalid.
func (w *walker) tierNamedPort(v *value, path string) []*eventpb.Port {
	name, ok := w.str(v, path)
	if !ok {
		return nil
	}
	if !checkPortName(name) || strings.ToLower(name) != name {
		w.warnOfPortName(v.line, path, name)
		return nil
	}
	return namedPorts(protocols["ANY"], name)
}
