package agent

import (
	"context"
	"net/netip"

	"github.com/varve-net/varve/internal/kit/apiroute"
	"github.com/varve-net/varve/internal/kit/part"
)

// apiServerProbes returns the part that checks the connection to the orchestrator, if there is one.
func (n node) apiServerProbes() part.Part {
	o := n.Orchestrator
	if o == nil || o.Router() == nil {
		return nil
	}
	run := func(ctx context.Context) { o.Router().Run(ctx, n.apiServersInLog, n.Logger) }
	return part.Task(run, part.Check{Name: apiroute.CheckName, Run: o.Router().Check})
}

func (n node) apiServersInLog() (servers []netip.AddrPort) {
	for list, backend := range n.log.View().APIServers() {
		for _, port := range list.PortsOf(backend) {
			servers = append(servers, netip.AddrPortFrom(backend.Addr, port.Port))
		}
	}
	return servers
}
