package endpoint

import (
	"fmt"
	"net"
	"net/netip"
	"strconv"
	"strings"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/cli/exit"
)

// parseHostPort reads a value of --publish. The agent checks the protocol.
func parseHostPort(s string) (*varvev1.HostPort, error) {
	usage := exit.Usagef("--publish: %q is not [ADDRESS:]PORT:CONTAINER-PORT[/PROTOCOL], e.g. 8080:80 or [::1]:5353:53/udp", s)
	ports, protocol, _ := strings.Cut(s, "/")
	last := strings.LastIndex(ports, ":")
	if last < 0 {
		return nil, usage
	}
	inner, err := strconv.ParseUint(ports[last+1:], 10, 16)
	if err != nil {
		return nil, usage
	}
	p := &varvev1.HostPort{Protocol: protocol, ContainerPort: uint32(inner)}
	if at, err := netip.ParseAddrPort(ports[:last]); err == nil {
		p.Address, p.Port = at.Addr().String(), uint32(at.Port())
		return p, nil
	}
	outer, err := strconv.ParseUint(ports[:last], 10, 16)
	if err != nil {
		return nil, usage
	}
	p.Port = uint32(outer)
	return p, nil
}

// hostPortsText returns host ports in the form of --publish.
func hostPortsText(ports []*varvev1.HostPort) string {
	var texts []string
	for _, p := range ports {
		at := fmt.Sprint(p.Port)
		if p.Address != "" {
			at = net.JoinHostPort(p.Address, at)
		}
		texts = append(texts, fmt.Sprintf("%s:%d/%s", at, p.ContainerPort, strings.ToLower(p.Protocol)))
	}
	return strings.Join(texts, ", ")
}
