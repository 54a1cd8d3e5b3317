package endpoint

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"connectrpc.com/connect"
	"github.com/spf13/cobra"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/cli/cmdline"
	"github.com/varve-net/varve/internal/kit/cli/complete"
	"github.com/varve-net/varve/internal/kit/cli/connection"
	"github.com/varve-net/varve/internal/kit/cli/exit"
	"github.com/varve-net/varve/internal/kit/cli/human"
	"github.com/varve-net/varve/internal/kit/cli/namespaced"
	"github.com/varve-net/varve/internal/kit/cli/output"
	"github.com/varve-net/varve/internal/kit/workload"
	"github.com/varve-net/varve/internal/x/selector"
)

// The code in cmd*.go has the commands for workloads: endpoint, namespace and identity.

// Command returns `varve endpoint`.
func Command(conn *connection.Connection, out *output.Printer) *cobra.Command {
	cmd := cmdline.Group("endpoint", "Connect workloads, list, label and disconnect them", `
An endpoint is a workload's network namespace, connected to this node: a veth
pair, addresses, routes, an identity that follows from its labels, and policy.`, `
  varve endpoint add web --netns web --labels app=web
  varve endpoint list
  varve endpoint label web tier=front
  varve endpoint delete web`)
	cmd.Aliases = []string{"endpoints", "ep"}
	cmd.AddCommand(endpointAdd(conn, out), endpointList(conn, out), endpointGet(conn, out),
		endpointLabel(conn, out), endpointConfig(conn, out), endpointDelete(conn, out),
		endpointAdopt(conn, out), endpointRelease(conn, out))
	return cmd
}

func endpointList(conn *connection.Connection, out *output.Printer) *cobra.Command {
	var at, labels string
	cmd := &cobra.Command{
		Use:     "list",
		Short:   "List the endpoints",
		Example: "  varve endpoint list\n  varve endpoint list -n shop -l app=web -o yaml\n  varve endpoint list --at 2026-03-01T03:00:00Z",
		Args:    cmdline.NoArgs,
		RunE: conn.WithClient(func(c *api.Client, cmd *cobra.Command, _ []string) error {
			wanted, err := selector.Parse(labels)
			if err != nil {
				return exit.Usagef("--selector: %v", err)
			}
			ns, _ := cmd.Flags().GetString("namespace")
			resp, err := c.Endpoints.List(cmd.Context(), connect.NewRequest(&varvev1.ListEndpointsRequest{Namespace: ns, At: at}))
			if err != nil {
				return err
			}
			resp.Msg.Endpoints = slices.DeleteFunc(resp.Msg.Endpoints, func(e *varvev1.Endpoint) bool { return !wanted.Matches(e.Labels) })
			return out.Print(resp.Msg, func() {
				out.PrintMoment(resp.Msg.At)
				g := output.NewGrid("NAMESPACE", "NAME", "ID", "IDENTITY", "IPV4", "IPV6", "INGRESS", "EGRESS", "STATE", "LABELS").
					Optional("ID", "IPV6", "IDENTITY", "LABELS", "NAMESPACE")
				for _, e := range resp.Msg.Endpoints {
					g.Add(e.Namespace, e.Name, human.Number(e.Id), human.Number(e.Identity), human.OrDash(e.Ipv4), human.OrDash(e.Ipv6),
						enforced(e, e.IngressEnforced), enforced(e, e.EgressEnforced), endpointState(out, e.State), human.OrDash(human.Labels(e.Labels)))
				}
				out.PrintGrid(g, "no endpoints")
			})
		}),
	}
	cmd.Flags().StringVarP(&labels, "selector", "l", "", "only endpoints with these labels: app=web,tier!=back,env in (a,b),!old")
	return namespaced.WithFlag(conn, out, cmdline.WithAt(out, out.WithFlag(cmd), &at), "")
}

func endpointGet(conn *connection.Connection, out *output.Printer) *cobra.Command {
	var at string
	cmd := &cobra.Command{
		Use:               "get [NAMESPACE/]NAME",
		Short:             "Show one endpoint, or one pod of a workload",
		Example:           "  varve endpoint get web\n  varve endpoint get shop/cart -o json",
		Args:              cmdline.OneArg("NAME"),
		ValidArgsFunction: complete.First(conn, endpointNames),
		RunE: conn.WithClient(func(c *api.Client, cmd *cobra.Command, args []string) error {
			name, isWorkload := strings.CutPrefix(args[0], workload.Prefix)
			if word, rest, _ := strings.Cut(name, "/"); workload.KindOf(word) == workload.OfPods && rest != "" {
				if inNamespace := podsOf(cmd.Context(), c, namespaced.Name{Namespace: word, Name: rest}, at, true); len(inNamespace) == 0 {
					name, isWorkload = rest, true
				}
			}
			ref, err := namespaced.Parse(cmd, "endpoint", name)
			if err != nil {
				return err
			}
			resp, err := c.Endpoints.Get(cmd.Context(),
				connect.NewRequest(&varvev1.GetEndpointRequest{Namespace: ref.Namespace, Name: ref.Name, At: at}))
			if connect.CodeOf(err) == connect.CodeNotFound {
				pods := podsOf(cmd.Context(), c, ref, at, isWorkload)
				if len(pods) == 0 {
					return err
				}
				out.Warn(fmt.Sprintf("workload %s has %s; this is %s", ref, human.Plural(len(pods), "pod"), pods[0]))
				resp, err = c.Endpoints.Get(cmd.Context(),
					connect.NewRequest(&varvev1.GetEndpointRequest{Namespace: ref.Namespace, Name: pods[0], At: at}))
			}
			if err != nil {
				return err
			}
			return out.Print(resp.Msg, func() { showEndpoint(out, resp.Msg) })
		}),
	}
	return namespaced.WithFlag(conn, out, cmdline.WithAt(out, out.WithFlag(cmd), &at), namespaced.Default)
}

// podsOf returns the names of a workload's pods; none if the agent does not list them. Scripts test with `endpoint get db`
// whether db exists. So db-2 counts only if the user has marked db as a workload.
func podsOf(ctx context.Context, c *api.Client, name namespaced.Name, at string, marked bool) (pods []string) {
	resp, err := c.Endpoints.List(ctx, connect.NewRequest(&varvev1.ListEndpointsRequest{Namespace: name.Namespace, At: at}))
	if err != nil {
		return nil
	}
	belongs := workload.Generated
	if marked {
		belongs = workload.Has
	}
	for _, e := range resp.Msg.Endpoints {
		if belongs(fsm.EndpointRef(name), fsm.EndpointRef{Namespace: e.Namespace, Name: e.Name}) {
			pods = append(pods, e.Name)
		}
	}
	return pods
}

func showEndpoint(out *output.Printer, resp *varvev1.GetEndpointResponse) {
	out.PrintMoment(resp.At)
	e := resp.Endpoint
	var ports []string
	for _, p := range e.GetNamedPorts() {
		ports = append(ports, fmt.Sprintf("%s=%d/%s", p.Name, p.Port, strings.ToLower(p.Protocol)))
	}
	g := output.NewGrid()
	g.Add("Name", e.GetNamespace()+"/"+e.GetName())
	g.Add("State", endpointState(out, e.GetState()))
	g.Add("Id", human.Number(e.GetId()))
	g.Add("Identity", human.Number(e.GetIdentity())+"  "+human.SecurityLabels(resp.IdentityLabels))
	g.AddIf("Labels", human.Labels(e.GetLabels()))
	g.AddIf("Service account", e.GetServiceAccount())
	g.AddIf("IPv4", e.GetIpv4())
	g.AddIf("IPv6", e.GetIpv6())
	g.AddIf("MAC", e.GetMac())
	g.AddIf("Named ports", strings.Join(ports, ", "))
	g.AddIf("Host ports", hostPortsText(e.GetHostPorts()))
	g.Add("Ingress policy", enforced(e, e.GetIngressEnforced()))
	g.Add("Egress policy", enforced(e, e.GetEgressEnforced()))
	g.AddIf("Node", e.GetNode())
	g.AddIf("Network namespace", e.GetNetns())
	g.AddIf("Host interface", e.GetHostInterface())
	g.AddIf("Container interface", e.GetContainerInterface())
	g.AddIf("Gets at most", perSecond(e.GetIngressBandwidth()))
	g.AddIf("Sends at most", perSecond(e.GetEgressBandwidth()))
	if e.GetAdopted() {
		g.Add("Adopted", "yes: another network made the interface")
	}
	g.Add("Created", fmt.Sprintf("at revision %d, incarnation %d", e.GetCreatedRevision(), e.GetIncarnation()))
	g.Add("Changed", fmt.Sprintf("at revision %d", e.GetRevision()))
	out.PrintGrid(g, "")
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

func endpointState(out *output.Printer, state string) string {
	switch state {
	case "ready":
		return out.Colors.Good.Sprint(state)
	case "remote", "":
		return human.OrDash(state)
	default:
		return out.Colors.Bad.Sprint(state)
	}
}

// endpointNames returns the names of endpoints: with -n those of that namespace, otherwise all, as
// NAMESPACE/NAME.
func endpointNames(ctx context.Context, c *api.Client, cmd *cobra.Command) ([]string, error) {
	flag := cmd.Flags().Lookup("namespace")
	resp, err := c.Endpoints.List(ctx, connect.NewRequest(&varvev1.ListEndpointsRequest{}))
	if err != nil {
		return nil, err
	}
	var out []string
	for _, e := range resp.Msg.Endpoints {
		describe := "\t" + human.Labels(e.Labels)
		switch {
		case e.Namespace == flag.Value.String():
			out = append(out, e.Name+describe)
		case !flag.Changed:
			out = append(out, e.Namespace+"/"+e.Name+describe)
		}
	}
	return out, nil
}
