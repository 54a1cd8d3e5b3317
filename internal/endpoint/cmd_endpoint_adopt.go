package endpoint

import (
	"connectrpc.com/connect"
	"github.com/spf13/cobra"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/cli/calls"
	"github.com/varve-net/varve/internal/kit/cli/cmdline"
	"github.com/varve-net/varve/internal/kit/cli/complete"
	"github.com/varve-net/varve/internal/kit/cli/connection"
	"github.com/varve-net/varve/internal/kit/cli/exit"
	"github.com/varve-net/varve/internal/kit/cli/namespaced"
	"github.com/varve-net/varve/internal/kit/cli/output"
)

func endpointAdopt(conn *connection.Connection, out *output.Printer) *cobra.Command {
	req := varvev1.AddEndpointRequest{Adopt: true}
	var labels []string
	cmd := &cobra.Command{
		Use:   "adopt [NAMESPACE/]NAME --netns PATH|NAME",
		Short: "Apply policy to a container that another network has connected",
		Long: `
Apply policy to a container that Docker, podman or another CNI plugin has connected by a
veth pair. Its addresses and routes stay as they are, and no packet is lost. "varve
endpoint release" undoes it.`,
		Example: `
  varve endpoint adopt db --netns /proc/4711/ns/net --labels app=db --policy-audit-mode
  varve endpoint config db PolicyAuditMode=Disabled
  varve endpoint release db`,
		Args: cmdline.OneArg("NAME"),
		// The user chooses a new name, so there is nothing to complete.
		ValidArgsFunction: cobra.NoFileCompletions,
		RunE: conn.WithClient(func(c *api.Client, cmd *cobra.Command, args []string) error {
			ref, err := namespaced.Parse(cmd, "endpoint", args[0])
			if err != nil {
				return err
			}
			req.Namespace, req.Name = ref.Namespace, ref.Name
			if req.Labels, err = cmdline.ParseLabels("--labels", labels); err != nil {
				return err
			}
			return addEndpoint(cmd.Context(), out, c, &req, "adopted")
		}),
	}
	flags := cmd.Flags()
	flags.StringVar(&req.Netns, "netns", "", "network namespace: a path as the agent sees it, or a name that ip netns knows")
	flags.StringSliceVarP(&labels, "labels", "l", nil, "labels, key=value, comma-separated or repeated")
	flags.StringVar(&req.ContainerInterface, "interface", "", "name of the interface in the network namespace (default eth0)")
	flags.BoolVar(&req.PolicyAuditMode, "policy-audit-mode", false, "do not drop the endpoint's packets that policy denies; only report them")
	flags.BoolVar(&req.Routed, "routed", false, "other nodes can reach the container's own addresses, as with flannel")
	_ = cmd.MarkFlagRequired("netns")
	return namespaced.WithFlag(conn, out, out.WithFlag(cmd), namespaced.Default)
}

func endpointRelease(conn *connection.Connection, out *output.Printer) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "release [NAMESPACE/]NAME",
		Short: "Stop applying policy to an adopted container",
		Long: `
Stop applying policy to a container that was adopted. Its interface stays as Docker or the
other network made it, and no packet is lost.`,
		Example:           "  varve endpoint release db",
		Args:              cmdline.OneArg("NAME"),
		ValidArgsFunction: complete.First(conn, endpointNames),
		RunE: conn.WithClient(func(c *api.Client, cmd *cobra.Command, args []string) error {
			ref, err := namespaced.Parse(cmd, "endpoint", args[0])
			if err != nil {
				return err
			}
			req := &varvev1.GetEndpointRequest{Namespace: ref.Namespace, Name: ref.Name}
			resp, err := c.Endpoints.Get(cmd.Context(), connect.NewRequest(req))
			if connect.CodeOf(err) == connect.CodeNotFound || err == nil && resp.Msg.Endpoint.GetState() == "remote" { // no fact of this node
				resp, err = c.Endpoints.Get(cmd.Context(), calls.BeforeChange(req))
			}
			if err != nil {
				return err
			}
			e := resp.Msg.Endpoint
			if !e.GetAdopted() {
				return exit.Usagef("endpoint %s: varve connected it, so no other network can take it over; `varve endpoint delete %s` disconnects it", ref, args[0])
			}
			if _, err := c.Endpoints.Delete(cmd.Context(), connect.NewRequest(&varvev1.DeleteEndpointRequest{Namespace: ref.Namespace, Name: ref.Name})); err != nil {
				return err
			}
			return out.Print(e, func() { printEndpointResult(out, "released", e) })
		}),
	}
	return namespaced.WithFlag(conn, out, out.WithFlag(cmd), namespaced.Default)
}
