package endpoint

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"connectrpc.com/connect"
	"github.com/spf13/cobra"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/cli/calls"
	"github.com/varve-net/varve/internal/kit/cli/cmdline"
	"github.com/varve-net/varve/internal/kit/cli/complete"
	"github.com/varve-net/varve/internal/kit/cli/connection"
	"github.com/varve-net/varve/internal/kit/cli/exit"
	"github.com/varve-net/varve/internal/kit/cli/human"
	"github.com/varve-net/varve/internal/kit/cli/namespaced"
	"github.com/varve-net/varve/internal/kit/cli/output"
	"github.com/varve-net/varve/internal/kit/cli/report"
	"github.com/varve-net/varve/internal/x/phrase"
)

// netnsDirectory is the folder where iproute2 keeps named network namespaces (ip-netns(8)).
const netnsDirectory = "/run/netns"

func endpointAdd(conn *connection.Connection, out *output.Printer) *cobra.Command {
	var req varvev1.AddEndpointRequest
	var labels, ports, published []string
	cmd := &cobra.Command{
		Use:   "add [NAMESPACE/]NAME --netns PATH|NAME",
		Short: "Connect a workload's network namespace",
		Long: `
Connect a workload's network namespace: a veth pair, addresses, routes, identity
and policy. The command returns when all of it is in force. Repeating it changes
only what differs.`,
		Example: `
  ip netns add web
  varve endpoint add web --netns web --labels app=web,tier=front --publish 8080:80
  varve endpoint add db -n shop --netns /proc/4711/ns/net --address 10.244.0.9 --port sql=5432/tcp`,
		Args: cmdline.OneArg("NAME"),
		// The user chooses a new name, so there is nothing to complete.
		ValidArgsFunction: cobra.NoFileCompletions,
		RunE: conn.WithClient(func(c *api.Client, cmd *cobra.Command, args []string) error {
			ref, err := namespaced.Parse(cmd, "endpoint", args[0])
			if err != nil {
				return err
			}
			req.Namespace, req.Name = ref.Namespace, ref.Name
			req.Labels, err = cmdline.ParseLabels("--labels", labels)
			if err != nil {
				return err
			}
			for _, p := range ports {
				port, err := cmdline.ParsePort(p)
				if err != nil {
					return err
				}
				req.NamedPorts = append(req.NamedPorts, port)
			}
			for _, p := range published {
				port, err := parseHostPort(p)
				if err != nil {
					return err
				}
				req.HostPorts = append(req.HostPorts, port)
			}
			return addEndpoint(cmd.Context(), out, c, &req, "added")
		}),
	}
	flags := cmd.Flags()
	flags.StringVar(&req.Netns, "netns", "", "network namespace: a path as the agent sees it, or a name that ip netns knows")
	flags.StringSliceVarP(&labels, "labels", "l", nil, "labels, key=value, comma-separated or repeated")
	flags.StringVar(&req.ServiceAccount, "service-account", "", "service account (default \"default\")")
	flags.StringSliceVar(&req.Addresses, "address", nil, "address, at most one IPv4 and one IPv6 (default the next free ones)")
	flags.StringSliceVar(&ports, "port", nil, "named port, name=number/protocol, repeatable")
	flags.StringSliceVar(&published, "publish", nil,
		"host port that leads to the endpoint, [address:]port:container-port[/protocol], repeatable")
	flags.StringVar(&req.ContainerInterface, "interface", "", "name of the interface in the network namespace (default eth0)")
	flags.BoolVar(&req.PolicyAuditMode, "policy-audit-mode", false, "do not drop the endpoint's packets that policy denies; only report them")
	flags.Uint32Var(&req.Mtu, "mtu", 0, "MTU of the interface, in bytes; lowered if it does not fit the network (default the agent's)")
	flags.BoolVar(&req.BigTcp, "big-tcp", false,
		"BIG TCP: let the endpoint's TCP packets to containers of this node grow to 192 KiB (default as the agent has it)")
	flags.Var(bandwidth{&req.IngressBandwidth}, "ingress-bandwidth",
		"limit for what the endpoint receives, in bits a second, such as 10M (default no limit)")
	flags.Var(bandwidth{&req.EgressBandwidth}, "egress-bandwidth",
		"limit for what the endpoint sends, in bits a second, such as 10M (default no limit)")
	_ = cmd.MarkFlagRequired("netns")
	return namespaced.WithFlag(conn, out, out.WithFlag(cmd), namespaced.Default)
}

// addEndpoint sends req and prints the result. created is the word for a new endpoint.
func addEndpoint(ctx context.Context, out *output.Printer, c *api.Client, req *varvev1.AddEndpointRequest, created string) (err error) {
	req.Netns, err = netnsPath(req.Netns)
	if err != nil {
		return err
	}
	resp, err := c.AddEndpoint(ctx, req)
	if err != nil {
		return err
	}
	return out.Print(resp, func() {
		done := "unchanged"
		switch {
		case resp.Created:
			done = created
		case resp.Changed:
			done = "changed"
		}
		printEndpointResult(out, done, resp.Endpoint)
	})
}

// netnsPath returns a path that the agent can open, for a path or name given by the user.
func netnsPath(s string) (string, error) {
	if s == "" {
		return "", exit.Usagef("--netns: is empty; give a path such as /proc/PID/ns/net, or a name of `ip netns`")
	}
	if !strings.Contains(s, "/") {
		return filepath.Join(netnsDirectory, s), nil
	}
	return filepath.Abs(s)
}

// printEndpointResult prints in one line what was done to an endpoint.
func printEndpointResult(out *output.Printer, done string, e *varvev1.Endpoint) {
	fmt.Fprintf(out.Stdout, "endpoint %s/%s %s", e.GetNamespace(), e.GetName(), out.Colors.Good.Sprint(done))
	for _, part := range []string{e.GetIpv4(), e.GetIpv6()} {
		if part != "" {
			fmt.Fprintf(out.Stdout, ", %s", part)
		}
	}
	fmt.Fprintf(out.Stdout, ", identity %d\n", e.GetIdentity())
}

func endpointLabel(conn *connection.Connection, out *output.Printer) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "label [NAMESPACE/]NAME KEY=VALUE|KEY-...",
		Short: "Set and remove labels of an endpoint",
		Long: `
Set labels (KEY=VALUE) and remove them (KEY-). The command returns when the
identity that follows from them is in force. It works at the endpoint's node,
and at each node that may vote.` + report.ChangeHelp,
		Example: `
  varve endpoint label web tier=front
  varve endpoint label web -n shop app=web old-`,
		Args:              cmdline.AtLeast(2, "NAME and at least one label"),
		ValidArgsFunction: complete.First(conn, endpointNames),
		RunE: conn.WithClient(func(c *api.Client, cmd *cobra.Command, args []string) error {
			ref, err := namespaced.Parse(cmd, "endpoint", args[0])
			if err != nil {
				return err
			}
			set, remove, err := cmdline.ParseLabelEdits(args[1:])
			if err != nil {
				return err
			}
			return report.Change(out, cmd, c.Endpoints.SetLabels, &varvev1.SetEndpointLabelsRequest{
				Namespace: ref.Namespace, Name: ref.Name, Set: set, Remove: remove,
			}, func(resp *varvev1.SetEndpointLabelsResponse) {
				printEndpointResult(out, "labelled "+human.OrDash(human.Labels(resp.Endpoint.GetLabels())), resp.Endpoint)
			})
		}),
	}
	return namespaced.WithFlag(conn, out, out.WithFlag(cmd), namespaced.Default)
}

// Options of an endpoint, with the names and values of cilium-dbg endpoint config.
const (
	optionAuditMode = "PolicyAuditMode"
	optionSockOps   = "SockOps"
)

var sockOpsChoices = []string{"AsAgent", "Disabled", "Enabled", "Always"} // index: varvev1.SockOps

func endpointConfig(conn *connection.Connection, out *output.Printer) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "config [NAMESPACE/]NAME [OPTION=Enabled|Disabled...]",
		Short: "Show and set options of an endpoint",
		Long: `
Show the options of an endpoint, or set some. The command returns when they are in
force. It sets them at the endpoint's node, and at each node that may vote. Options:

  PolicyAuditMode   packets that policy would drop pass, and are reported: by
                    varve monitor as "audited", and in policy_audit_count_total
  SockOps           TCP data to other containers of this node goes from socket
                    to socket, bypassing the network stack. Always: even if the
                    receiver could lose data, because its sockets block or it
                    calls splice(2); see docs/networking/sockmap.md. AsAgent: as
                    --sockops-enable of the agent`,
		Example: `
  varve endpoint config web
  varve endpoint config shop/cart PolicyAuditMode=Enabled
  varve endpoint config web SockOps=Enabled`,
		Args:              cmdline.AtLeast(1, "NAME"),
		ValidArgsFunction: complete.First(conn, endpointNames),
		RunE: conn.WithClient(func(c *api.Client, cmd *cobra.Command, args []string) error {
			ref, err := namespaced.Parse(cmd, "endpoint", args[0])
			if err != nil {
				return err
			}
			req := &varvev1.ConfigureEndpointRequest{Namespace: ref.Namespace, Name: ref.Name}
			for _, arg := range args[1:] {
				if err := parseOption(req, arg); err != nil {
					return err
				}
			}
			return calls.AndPrint(out, cmd, c.Endpoints.Configure, req, func(r *varvev1.ConfigureEndpointResponse) {
				state := "Disabled"
				if r.Endpoint.GetPolicyAuditMode() {
					state = "Enabled"
				}
				g := output.NewGrid()
				g.Add(optionAuditMode, state)
				g.Add(optionSockOps, sockOpsChoices[r.Endpoint.GetSockOps()])
				out.PrintGrid(g, "")
			})
		}),
	}
	return namespaced.WithFlag(conn, out, out.WithFlag(cmd), namespaced.Default)
}

// parseOption parses OPTION=VALUE, in upper or lower case.
func parseOption(req *varvev1.ConfigureEndpointRequest, arg string) error {
	option, value, _ := strings.Cut(arg, "=")
	switch {
	case strings.EqualFold(option, optionAuditMode):
		switch strings.ToLower(value) {
		case "enabled", "true":
			req.PolicyAuditMode = new(true)
		case "disabled", "false":
			req.PolicyAuditMode = new(false)
		default:
			return exit.Usagef("%s: %q is neither Enabled nor Disabled", optionAuditMode, value)
		}
	case strings.EqualFold(option, optionSockOps):
		i := slices.IndexFunc(sockOpsChoices, func(c string) bool { return strings.EqualFold(c, value) })
		if i < 0 {
			return exit.Usagef("%s: %q is not one of %s", optionSockOps, value, strings.Join(sockOpsChoices, ", "))
		}
		req.SockOps = new(varvev1.SockOps(i))
	default:
		return exit.Usagef("%q: unknown option; write for example %s=Enabled or %s=Enabled", arg, optionAuditMode, optionSockOps)
	}
	return nil
}

func endpointDelete(conn *connection.Connection, out *output.Printer) *cobra.Command {
	var ignore bool
	cmd := &cobra.Command{
		Use:               "delete [NAMESPACE/]NAME...",
		Short:             "Disconnect endpoints and leave nothing behind",
		Long:              "Disconnect endpoints and leave nothing behind.",
		Example:           "  varve endpoint delete web\n  varve endpoint delete shop/cart shop/db",
		Args:              cmdline.AtLeast(1, "at least one NAME"),
		ValidArgsFunction: complete.Each(conn, endpointNames),
		RunE: conn.WithClient(func(c *api.Client, cmd *cobra.Command, args []string) error {
			var refs []namespaced.Name
			for _, arg := range args {
				ref, err := namespaced.Parse(cmd, "endpoint", arg)
				if err != nil {
					return err
				}
				refs = append(refs, ref)
			}
			deleted := out.NewDeletions()
			return errors.Join(cmdline.EachOf(refs, func(ref namespaced.Name) error {
				req := &varvev1.DeleteEndpointRequest{Namespace: ref.Namespace, Name: ref.Name}
				resp, err := c.Endpoints.Delete(cmd.Context(), connect.NewRequest(req))
				if err == nil && !resp.Msg.Deleted && !ignore { // another node may have it
					resp, err = c.Endpoints.Delete(cmd.Context(), calls.BeforeChange(req))
				}
				if err != nil {
					return fmt.Errorf("endpoint %s: %w", ref, err)
				}
				if resp.Msg.Deleted {
					deleted.Add("endpoint", ref.String(), 0)
				} else if !ignore {
					return exit.Nof("endpoint %s %w; `varve endpoint list` shows what does%s",
						ref, cmdline.ErrNotFound, nearEndpoints(cmd.Context(), c, ref))
				}
				return nil
			}), deleted.End())
		}),
	}
	cmdline.AddIgnoreNotFound(cmd.Flags(), &ignore)
	return namespaced.WithFlag(conn, out, out.WithFlag(cmd), namespaced.Default)
}

// nearEndpoints returns the end of an error about an unknown endpoint: the nearest names, or "".
func nearEndpoints(ctx context.Context, c *api.Client, ref namespaced.Name) string {
	resp, err := c.Endpoints.List(ctx, connect.NewRequest(&varvev1.ListEndpointsRequest{})) // only for a hint
	if err != nil {
		return ""
	}
	return phrase.Hint(ref.String(), phrase.Names(slices.Values(resp.Msg.Endpoints), func(e *varvev1.Endpoint) string {
		return e.Namespace + "/" + e.Name
	}))
}
