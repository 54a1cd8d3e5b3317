package hubble

import (
	"strings"

	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/policy"
)

// Class says what a flow is, in the words that Hubble's metrics have as values of labels.
type Class struct {
	Protocol string // "TCP", "ICMPv4", "HTTP", "DNS"
	Type     string // "Drop", "PolicyVerdict", "Trace", "L7"
	Subtype  string // "to-endpoint", "to-stack", "HTTP", "DNS", or empty
	Reason   string // of a drop: "POLICY_DENIED"
}

var (
	typeNames     = map[int32]string{typeDrop: "Drop", typeVerdict: "PolicyVerdict", typeTrace: "Trace", typeRequest: "L7"}
	traceNames    = map[int32]string{toEndpoint: "to-endpoint", toStack: "to-stack"}
	protocolNames = map[uint8]string{
		policy.ProtoTCP: "TCP", policy.ProtoUDP: "UDP", policy.ProtoSCTP: "SCTP", policy.ProtoICMP: "ICMPv4", policy.ProtoICMPv6: "ICMPv6",
	}
)

// Classify returns the class of the flow that Hubble's clients get for f.
func Classify(f *flows.Flow) Class {
	event := eventTypes(f)[0]
	c := Class{Protocol: protocolNames[f.Protocol], Type: typeNames[event.Type], Reason: reasonOf(f).String()}
	switch {
	case event.Type == typeRequest:
		c.Protocol = strings.ToUpper(f.Request.Kind())
		c.Subtype = c.Protocol
	case event.Type == typeTrace:
		c.Subtype = traceNames[event.SubType]
	}
	if c.Protocol == "" {
		c.Protocol = "Unknown L4"
	}
	return c
}
