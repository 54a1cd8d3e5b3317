// Package podports finds the named ports of a pod, as Kubernetes does for the targetPort of a Service.
package podports

import (
	"cmp"
	"slices"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/policy"
)

// Container is a container of a pod.
type Container struct {
	// RestartPolicy is "Always" for an init container that is a sidecar.
	RestartPolicy string
	Ports         []fsm.NamedPort
}

var protocols = map[string]uint8{"": policy.ProtoTCP, "TCP": policy.ProtoTCP, "UDP": policy.ProtoUDP, "SCTP": policy.ProtoSCTP}

// Protocol returns the number of a port's protocol, or 0 if Kubernetes has no protocol of that name.
func Protocol(name string) uint8 { return protocols[name] }

// Named returns the ports that have a name, sorted by name and protocol. If several have the same name and protocol, the first
// one counts, and the app's containers come before sidecars. The ports of other init containers never count.
func Named(containers, initContainers []Container) (ports []fsm.NamedPort) {
	for _, c := range containers {
		ports = append(ports, c.Ports...)
	}
	for _, c := range initContainers {
		if c.RestartPolicy == "Always" {
			ports = append(ports, c.Ports...)
		}
	}
	ports = slices.DeleteFunc(ports, func(p fsm.NamedPort) bool { return p.Name == "" || p.Port == 0 })
	slices.SortStableFunc(ports, compare)
	return slices.CompactFunc(ports, func(a, b fsm.NamedPort) bool { return compare(a, b) == 0 })
}

func compare(a, b fsm.NamedPort) int {
	return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.Protocol, b.Protocol))
}
