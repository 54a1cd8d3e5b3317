package proxyfeature

import (
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/flows/gather"
	"github.com/varve-net/varve/internal/kit/feature"
	"github.com/varve-net/varve/internal/proxy/dnsproxy"
	"github.com/varve-net/varve/internal/proxy/fqdnapi"
	"github.com/varve-net/varve/internal/proxy/proxycmd"
	"github.com/varve-net/varve/internal/proxy/requestlog"
)

// Feature registers what this folder adds to varve.
type Feature struct{}

// Provide provides the client of the node's proxy, and the readers of its logs and those of all nodes.
func (Feature) Provide(a *feature.API) {
	names, _ := a.Find[dnsproxy.Names]()
	client := &dnsproxy.Client{
		Node:   a.Node,
		Socket: a.DNSSocket,
		HTTP:   dnsproxy.HTTPClient(a.DNSSocket),
		Names:  names,
		Logger: a.Logger,
	}
	requests := &requestlog.Reader{
		Node:  a.Node,
		Log:   a.Log,
		Past:  a.Past,
		Flows: a.Use[*flows.Store](),
		Proxy: client,
	}
	a.Provide(client, requests, &requestlog.AllProxies{Own: requests}) // Routes completes the last one
}

// Routes adds the services for DNS names and HTTP requests.
func (Feature) Routes(a *feature.API) {
	allNodes := a.Use[*gather.Nodes]()
	a.Use[*requestlog.AllProxies]().AllNodes = allNodes
	s := &fqdnapi.Service{
		Node:     a.Node,
		States:   a.States,
		AllNodes: allNodes,
		Proxy:    a.Use[*dnsproxy.Client](),
		Requests: a.Use[*requestlog.Reader](),
	}
	s.Handle(a.Mux, a.Options)
	a.List(varvev1connect.FQDNServiceName, varvev1connect.HTTPServiceName)
}

// Commands adds `varve fqdn` and `varve http`.
func (Feature) Commands(c *feature.CLI) {
	c.Add(feature.SectionLook, proxycmd.FQDN(c.Conn, c.Out))
	c.Add(feature.SectionLook, proxycmd.HTTP(c.Conn, c.Out))
}
