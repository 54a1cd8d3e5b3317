package cli

import (
	"fmt"
	"slices"
	"strings"

	"connectrpc.com/connect"
	"github.com/spf13/cobra"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/selector"
)

func (a *app) endpointCommand() *cobra.Command {
	cmd := group("endpoint", "Connect workloads, list, label and disconnect them", `
An endpoint is a workload's network namespace, connected to this node: a veth
pair, addresses, routes, an identity that follows from its labels, and policy.`, `
  varve endpoint add web --netns web --labels app=web
  varve endpoint list
  varve endpoint label web tier=front
  varve endpoint delete web`)
	cmd.Aliases = []string{"endpoints", "ep"}
	cmd.AddCommand(a.endpointAdd(), a.endpointList(), a.endpointGet(), a.endpointLabel(), a.endpointConfig(), a.endpointDelete(),
		a.endpointAdopt(), a.endpointRelease())
	return cmd
}

func (a *app) endpointList() *cobra.Command {
	var at, labels string
	cmd := &cobra.Command{
		Use:     "list",
		Aliases: []string{"ls"},
		Short:   "List the endpoints",
		Example: "  varve endpoint list\n  varve endpoint list -n shop -l app=web -o yaml\n  varve endpoint list --at 2026-03-01T03:00:00Z",
		Args:    noArgs,
		RunE: a.withClient(func(c *api.Client, cmd *cobra.Command, _ []string) error {
			wanted, err := selector.Parse(labels)
			if err != nil {
				return usagef("--selector: %v", err)
			}
			ns, _ := cmd.Flags().GetString("namespace")
			resp, err := c.Endpoints.List(cmd.Context(), connect.NewRequest(&varvev1.ListEndpointsRequest{Namespace: ns, At: at}))
			if err != nil {
				return err
			}
			resp.Msg.Endpoints = slices.DeleteFunc(resp.Msg.Endpoints, func(e *varvev1.Endpoint) bool { return !wanted.Matches(e.Labels) })
			return a.print(resp.Msg, func() {
				a.printMoment(resp.Msg.At)
				g := newGrid("NAMESPACE", "NAME", "ID", "IDENTITY", "IPV4", "IPV6", "INGRESS", "EGRESS", "STATE", "LABELS").optional("ID", "IPV6", "IDENTITY", "LABELS", "NAMESPACE")
				for _, e := range resp.Msg.Endpoints {
					g.add(e.Namespace, e.Name, number(e.Id), number(e.Identity), orDash(e.Ipv4), orDash(e.Ipv6),
						enforced(e, e.IngressEnforced), enforced(e, e.EgressEnforced), a.endpointState(e.State), orDash(labelList(e.Labels)))
				}
				a.printGrid(g, "no endpoints")
			})
		}),
	}
	cmd.Flags().StringVarP(&labels, "selector", "l", "", "only endpoints with these labels: app=web,tier!=back,env in (a,b),!old")
	return a.withNamespace(a.withAt(a.withOutput(cmd), &at), "")
}

func (a *app) endpointGet() *cobra.Command {
	var at string
	cmd := &cobra.Command{
		Use:               "get [NAMESPACE/]NAME",
		Short:             "Show one endpoint",
		Example:           "  varve endpoint get web\n  varve endpoint get shop/cart -o json",
		Args:              oneArg("NAME"),
		ValidArgsFunction: a.completeFirst(endpointNames),
		RunE: a.withClient(func(c *api.Client, cmd *cobra.Command, args []string) error {
			ref, err := parseNamespacedName(cmd, "endpoint", args[0])
			if err != nil {
				return err
			}
			resp, err := c.Endpoints.Get(cmd.Context(), connect.NewRequest(&varvev1.GetEndpointRequest{Namespace: ref.namespace, Name: ref.name, At: at}))
			if err != nil {
				return err
			}
			return a.print(resp.Msg, func() { a.showEndpoint(resp.Msg) })
		}),
	}
	return a.withNamespace(a.withAt(a.withOutput(cmd), &at), defaultNamespace)
}

func (a *app) showEndpoint(resp *varvev1.GetEndpointResponse) {
	a.printMoment(resp.At)
	e := resp.Endpoint
	var ports []string
	for _, p := range e.GetNamedPorts() {
		ports = append(ports, fmt.Sprintf("%s=%d/%s", p.Name, p.Port, strings.ToLower(p.Protocol)))
	}
	g := newGrid()
	g.add("Name", e.GetNamespace()+"/"+e.GetName())
	g.add("State", a.endpointState(e.GetState()))
	g.add("Id", number(e.GetId()))
	g.add("Identity", number(e.GetIdentity())+"  "+securityLabels(resp.IdentityLabels))
	g.addIf("Labels", labelList(e.GetLabels()))
	g.addIf("Service account", e.GetServiceAccount())
	g.addIf("IPv4", e.GetIpv4())
	g.addIf("IPv6", e.GetIpv6())
	g.addIf("MAC", e.GetMac())
	g.addIf("Named ports", strings.Join(ports, ", "))
	g.add("Ingress policy", enforced(e, e.GetIngressEnforced()))
	g.add("Egress policy", enforced(e, e.GetEgressEnforced()))
	g.addIf("Node", e.GetNode())
	g.addIf("Network namespace", e.GetNetns())
	g.addIf("Host interface", e.GetHostInterface())
	g.addIf("Container interface", e.GetContainerInterface())
	g.addIf("Gets at most", perSecond(e.GetIngressBandwidth()))
	g.addIf("Sends at most", perSecond(e.GetEgressBandwidth()))
	if e.GetAdopted() {
		g.add("Adopted", "yes: another network made the interface")
	}
	g.add("Created", fmt.Sprintf("at revision %d, incarnation %d", e.GetCreatedRevision(), e.GetIncarnation()))
	g.add("Changed", fmt.Sprintf("at revision %d", e.GetRevision()))
	a.printGrid(g, "")
}

// perSecond returns a text for a bandwidth limit; "" if there is none.
func perSecond(bits uint64) string {
	if bits == 0 {
		return ""
	}
	return bandwidth{&bits}.String() + "bit/s"
}

// enforced returns a text for what policy does with packets in one direction.
func enforced(e *varvev1.Endpoint, on bool) string {
	switch {
	case e.GetState() == "remote":
		return "-" // only its own node has its tables
	case on && e.GetPolicyAuditMode():
		return "audited"
	case on:
		return "enforced"
	}
	return "open"
}

func (a *app) endpointState(state string) string {
	switch state {
	case "ready":
		return a.colors.good.Sprint(state)
	case "remote", "":
		return orDash(state)
	default:
		return a.colors.bad.Sprint(state)
	}
}
