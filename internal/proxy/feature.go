package proxy

import (
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/kit/feature"
)

// Feature registers what this folder adds to varve.
type Feature struct{}

// Provide provides the client of the node's proxy, and the readers of its logs and those of all nodes.
func (Feature) Provide(a *feature.API) {
	names, _ := a.Find[DNSNames]()
	client := &DNSClient{
		Node:   a.Node,
		Socket: a.DNSSocket,
		HTTP:   HTTPClient(a.DNSSocket),
		Names:  names,
		Logger: a.Logger,
	}
	requests := &RequestLogReader{
		Node:  a.Node,
		Log:   a.Log,
		Past:  a.Past,
		Flows: a.Use[*flows.Store](),
		Proxy: client,
	}
	a.Provide(client, requests, &AllProxies{Own: requests}) // Routes completes the last one
}

// Routes adds the services for DNS names and HTTP requests.
func (Feature) Routes(a *feature.API) {
	allNodes := a.Use[*flows.GatherNodes]()
	a.Use[*AllProxies]().AllNodes = allNodes
	s := &FQDNService{
		Node:     a.Node,
		States:   a.States,
		AllNodes: allNodes,
		Proxy:    a.Use[*DNSClient](),
		Requests: a.Use[*RequestLogReader](),
	}
	s.Handle(a.Mux, a.Options)
	a.List(varvev1connect.FQDNServiceName, varvev1connect.HTTPServiceName)
}

// Commands adds `varve fqdn` and `varve http`.
func (Feature) Commands(c *feature.CLI) {
	c.Add(feature.SectionLook, FQDNCommand(c.Conn, c.Out))
	c.Add(feature.SectionLook, HTTPCommand(c.Conn, c.Out))
}
