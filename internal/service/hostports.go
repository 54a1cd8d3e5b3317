package service

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/component"
)

// This file tells `varve status` and the agent's log about host ports that do not lead to their endpoint. Whoever
// creates a pod can cause that, so the check never fails.

// maxListed is how many problems the message has.
const maxListed = 3

// HostPortsConfig describes the node.
type HostPortsConfig struct {
	// Services says that the node translates the addresses of services.
	Services bool
	View     func() fsm.View
	// Containers returns the endpoints of this node.
	Containers func() []*fsm.Endpoint
	// Withheld reports whether an endpoint has started without its host ports, because an upgrade was not finished.
	Withheld func(fsm.EndpointRef) bool
	Logger   *slog.Logger
}

// NewHostPorts returns the part.
func NewHostPorts(c HostPortsConfig) component.Component {
	return component.Status("host-ports", (&checker{HostPortsConfig: c}).check)
}

type checker struct {
	HostPortsConfig

	mu     sync.Mutex
	logged []string
}

// check returns "" if no endpoint has asked for a host port.
func (c *checker) check(context.Context) (string, error) {
	view := c.View()
	var problems []string
	published := 0
	for _, e := range c.Containers() {
		published += len(e.HostPorts)
		if problem := c.problem(view, e); problem != "" {
			problems = append(problems, fmt.Sprintf("endpoint %s: %s", e.Ref, problem))
		}
	}
	c.log(problems)
	switch {
	case len(problems) > maxListed:
		return fmt.Sprintf("%s. The agent's log has %d more", strings.Join(problems[:maxListed], ". "), len(problems)-maxListed), nil
	case len(problems) > 0:
		return strings.Join(problems, ". "), nil
	case published > 0:
		return fmt.Sprintf("%d served", published), nil
	}
	return "", nil
}

func (c *checker) log(problems []string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, problem := range problems {
		if !slices.Contains(c.logged, problem) {
			c.Logger.Warn("a host port is not served", "problem", problem)
		}
	}
	c.logged = problems
}

// problem returns why a host port of an endpoint is not served, and the remedy; "" if all are.
func (c *checker) problem(view fsm.View, e *fsm.Endpoint) string {
	switch {
	case c.Withheld(e.Ref):
		return "it has started without its host ports, because the upgrade was not finished; " +
			"install portmap or run `varve cluster upgrade finish`, and start it again"
	case len(e.HostPorts) == 0 || e.NoInterface:
		return ""
	case !c.Services:
		return "host ports need --kube-proxy-replacement; set it, or install portmap and start the container again"
	}
	for _, p := range e.HostPorts {
		if why := whyNotServed(view, e, p); why != "" {
			return fmt.Sprintf("host port %s %s", p, why)
		}
	}
	return ""
}

func whyNotServed(view fsm.View, e *fsm.Endpoint, p fsm.HostPort) string {
	found := false
	for _, f := range view.HostFrontends(e.Node, p.Port, p.Protocol) {
		claims := slices.ContainsFunc(f.Claims, func(c fsm.HostPortClaim) bool { return c.Endpoint.Ref == e.Ref })
		if !claims || !p.Covers(f.At.Addr()) {
			continue
		}
		found = true
		switch first := f.Claims[0]; {
		case !f.Served():
			return fmt.Sprintf("is not served at %s, which service %s has; choose another port", f.At, f.TakenBy)
		case first.Endpoint.Ref != e.Ref:
			return fmt.Sprintf("is not served at %s, which the newer endpoint %s has; delete one of them", f.At, first.Endpoint.Ref)
		case first.ContainerPort != p.ContainerPort:
			return fmt.Sprintf("is not served at %s, because %s comes first; remove one of them", f.At, first.HostPort)
		}
	}
	if !found {
		return "is not served; give an address that the node has, of an IP family that the endpoint has"
	}
	return ""
}
