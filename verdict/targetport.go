package verdict

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// This file compares the target port of a service with the ports that its backends declare.

// TargetPortWarning returns a sentence without its full stop if no backend declares the target of a port, and some declare other
// ports. Otherwise it returns "". The log has only the ports that have a name. A nil backend declares nothing.
func TargetPortWarning(ref fsm.ServiceRef, port *eventpb.ServicePort, backends []*fsm.Endpoint) string {
	number := cmp.Or(port.TargetPort, port.Port)
	var others []fsm.NamedPort
	for _, e := range backends {
		if e == nil {
			continue
		}
		for _, p := range e.NamedPorts {
			same := strings.EqualFold(p.Name, port.TargetName) || (port.TargetName == "" && uint32(p.Port) == number)
			if same && uint32(p.Protocol) == port.Protocol {
				return ""
			}
			if !slices.Contains(others, p) {
				others = append(others, p)
			}
		}
	}
	if len(others) == 0 {
		return ""
	}
	var texts []string
	for _, p := range others {
		texts = append(texts, fmt.Sprintf("%s=%d/%s", p.Name, p.Port, policy.ProtocolName(p.Protocol)))
	}
	slices.Sort(texts)
	return fmt.Sprintf("service %s has the target port %s/%s, but its backends declare only the named ports %s; check targetPort",
		ref, cmp.Or(port.TargetName, fmt.Sprint(number)), policy.ProtocolName(uint8(port.Protocol)), strings.Join(texts, ", "))
}
