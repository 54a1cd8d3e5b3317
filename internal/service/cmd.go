package service

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/netip"
	"path"
	"strings"

	"connectrpc.com/connect"
	"github.com/spf13/cobra"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm/vip"
	"github.com/varve-net/varve/internal/kit/cli/calls"
	"github.com/varve-net/varve/internal/kit/cli/cmdline"
	"github.com/varve-net/varve/internal/kit/cli/complete"
	"github.com/varve-net/varve/internal/kit/cli/connection"
	"github.com/varve-net/varve/internal/kit/cli/exit"
	"github.com/varve-net/varve/internal/kit/cli/fileargs"
	"github.com/varve-net/varve/internal/kit/cli/human"
	"github.com/varve-net/varve/internal/kit/cli/namespaced"
	"github.com/varve-net/varve/internal/kit/cli/output"
	"github.com/varve-net/varve/internal/kit/cli/report"
	"github.com/varve-net/varve/internal/kit/unconfirmed"
	"github.com/varve-net/varve/internal/service/servicespec"
	"github.com/varve-net/varve/internal/x/input"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/verdict/finding"
)

// The code in cmd*.go has the commands of `varve service`.

// Command returns `varve service`.
func Command(conn *connection.Connection, out *output.Printer, reader fileargs.Manifests) *cobra.Command {
	cmd := cmdline.Group("service", "Load-balance one VIP over several backends", `
A service is a VIP and ports that stand for many backends. Write it as Kubernetes
does: a Service whose selector finds endpoints of its namespace, or one without selector
and an EndpointSlice that lists addresses.`, `
  varve service apply -f web.yaml
  varve service list
  varve service get web
  varve service get 10.96.3.7 --at -1d`)
	cmd.Aliases = []string{"services", "svc"}
	cmd.AddCommand(serviceApply(conn, out, reader), serviceList(conn, out), serviceGet(conn, out),
		serviceDelete(conn, out), serviceEdge(conn, out), serviceSpread(conn, out),
		serviceExport(conn, out), serviceExports(conn, out))
	return cmd
}

func serviceApply(conn *connection.Connection, out *output.Printer, reader fileargs.Manifests) *cobra.Command {
	var files []string
	var requestID string
	var dryRun bool
	cmd := &cobra.Command{
		Use:   "apply FILE... | -f FILE",
		Short: "Apply services and lists of backends",
		Long: `
Apply the Services and EndpointSlices in manifests: files, directories, or - for
standard input. A Service or EndpointSlice replaces an earlier one of the same name. A
Service without clusterIP gets an address from the cluster's pool, and keeps it. The
command returns when the service is in force on all nodes.

It also applies Cilium's CRDs for LB-IPAM pools, L2 announcements and BGP.` + report.ChangeHelp,
		Example: `
  varve service apply -f web.yaml
  kubectl get service,endpointslice -o yaml | varve service apply -`,
		RunE: conn.WithClient(func(c *api.Client, cmd *cobra.Command, args []string) error {
			manifests, err := reader.Read(out, cmd, append(files, args...), input.Service, exit.Usage)
			if err != nil {
				return err
			}
			if requestID != "" && len(manifests) > 1 {
				return exit.Usagef("--request-id: needs a single file, not %d", len(manifests))
			}
			stale := report.BeforeDryRun(cmd.Context(), c, dryRun)
			var all varvev1.ApplyServicesResponse
			seen := fileargs.Sources{}
			var behind []*varvev1.NodeBehind
			for i, m := range manifests {
				isLast := i == len(manifests)-1 // when it is in force, the others are, too
				resp, err := c.Services.Apply(cmd.Context(), unconfirmed.RequestIf(isLast && !dryRun, &varvev1.ApplyServicesRequest{
					Manifest: string(m.Text), Source: m.Name, RequestId: requestID, DryRun: dryRun,
				}))
				if err != nil {
					return err
				}
				for _, s := range resp.Msg.Applied {
					if w := seen.Add(s.Kind+" "+path.Join(s.Namespace, s.Name), m.Name); w != nil {
						resp.Msg.Warnings = append(resp.Msg.Warnings, exit.FindingLine(w.Source, 0, w.Path, w.Problem, w.Remedy))
					}
				}
				behind = unconfirmed.Nodes(resp.Trailer())
				all.Applied = append(all.Applied, resp.Msg.Applied...)
				all.Warnings = append(all.Warnings, resp.Msg.Warnings...)
				if out.Format == output.Table {
					printServicesApplied(out, resp.Msg, dryRun)
				}
			}
			return report.PrintBeside(out, &all, report.OfChange(behind, stale...), func() {})
		}),
	}
	flags := cmd.Flags()
	flags.StringArrayVarP(&files, "filename", "f", nil, "manifest: a file, a directory, or - for standard input; repeatable")
	flags.BoolVar(&dryRun, "dry-run", false, "only show what would change")
	flags.StringVar(&requestID, "request-id", "", "a retry with the same id changes nothing again")
	_ = cmd.MarkFlagFilename("filename", "yaml", "yml", "json")
	return reader.WithFlags(out.WithFlag(cmd))
}

func printServicesApplied(out *output.Printer, resp *varvev1.ApplyServicesResponse, dryRun bool) {
	for _, s := range resp.Applied {
		action := strings.ToLower(s.Action.String())
		if s.Action != varvev1.AppliedService_UNCHANGED {
			action = out.Colors.Good.Sprint(action)
		}
		when := fmt.Sprintf("at revision %d", s.Revision)
		if dryRun {
			when = "(dry run)"
		}
		if len(s.ClusterIps) > 0 {
			when += ", " + strings.Join(s.ClusterIps, ", ")
		}
		if len(s.LoadBalancerIps) > 0 {
			when += ", load balancer " + strings.Join(s.LoadBalancerIps, ", ")
		}
		fmt.Fprintf(out.Stdout, "%s %s %s %s\n", s.Kind, path.Join(s.Namespace, s.Name), action, when)
	}
	for _, w := range resp.Warnings {
		fmt.Fprintf(out.Stderr, "varve: warning: %s\n", w)
	}
}

func serviceList(conn *connection.Connection, out *output.Printer) *cobra.Command {
	var at string
	cmd := &cobra.Command{
		Use:     "list",
		Short:   "List the services",
		Example: "  varve service list\n  varve service list -n shop --at 09:00",
		Args:    cmdline.NoArgs,
		RunE: conn.WithClient(func(c *api.Client, cmd *cobra.Command, _ []string) error {
			ns, _ := cmd.Flags().GetString("namespace")
			return calls.AndPrint(out, cmd, c.Services.List,
				&varvev1.ListServicesRequest{Namespace: ns, At: at}, func(r *varvev1.ListServicesResponse) {
					out.PrintMoment(r.At)
					g := output.NewGrid("NAMESPACE", "NAME", "TYPE", "ADDRESSES", "PORTS", "BACKENDS", "REVISION").Optional("REVISION", "TYPE")
					for _, s := range r.Services {
						object := servicespec.ToKubernetes(s.Set)
						g.Add(object.Metadata.Namespace, object.Metadata.Name, object.Spec.Type, human.OrDash(strings.Join(serviceAddresses(object), " ")),
							human.OrDash(strings.Join(servicePorts(object), " ")), human.Number(s.Usable), human.Number(s.Revision))
					}
					out.PrintGrid(g, "no services")
				})
		}),
	}
	return namespaced.WithFlag(conn, out, cmdline.WithAt(out, out.WithFlag(cmd), &at), "")
}

func serviceAddresses(s *servicespec.Service) []string {
	all := append([]string{}, s.Spec.ClusterIPs...)
	all = append(all, s.Spec.ExternalIPs...)
	for _, i := range s.Status.LoadBalancer.Ingress {
		all = append(all, i.IP)
	}
	if s.Spec.ExternalName != "" {
		all = append(all, s.Spec.ExternalName)
	}
	return all
}

// servicePorts returns "80/TCP", or with a node port "80:30080/TCP".
func servicePorts(s *servicespec.Service) []string {
	var out []string
	for _, p := range s.Spec.Ports {
		node := ""
		if p.NodePort != 0 {
			node = fmt.Sprintf(":%d", p.NodePort)
		}
		out = append(out, fmt.Sprintf("%d%s/%s", p.Port, node, p.Protocol))
	}
	return out
}

func serviceGet(conn *connection.Connection, out *output.Printer) *cobra.Command {
	var at string
	var manifest bool
	cmd := &cobra.Command{
		Use:   "get [NAMESPACE/]NAME | ADDRESS",
		Short: "Show one service and its backends",
		Long: `
Show a service and its backends, and which node answers for each VIP of its load
balancer. Name the service, or give one of its addresses. With --at, show it as it was
then.`,
		Example:           "  varve service get web\n  varve service get 10.96.3.7 --at -1d\n  varve service get web --manifest >web.yaml",
		Args:              cmdline.OneArg("NAME"),
		ValidArgsFunction: complete.First(conn, serviceNames),
		RunE: conn.WithClient(func(c *api.Client, cmd *cobra.Command, args []string) error {
			req := &varvev1.GetServiceRequest{At: at}
			if address, err := netip.ParseAddr(args[0]); err == nil {
				req.Address = address.String()
			} else {
				req.Ref, err = serviceArg(cmd, args[0])
				if err != nil {
					return err
				}
			}
			resp, err := c.Services.Get(cmd.Context(), connect.NewRequest(req))
			if err != nil {
				return err
			}
			if manifest {
				doc, err := json.Marshal(servicespec.ToKubernetes(resp.Msg.Service.Set))
				if err != nil {
					return err
				}
				if out.Format == output.Table {
					out.Format = output.YAML
				}
				return out.PrintJSON(doc)
			}
			return out.Print(resp.Msg, func() { showService(out, resp.Msg) })
		}),
	}
	cmd.Flags().BoolVar(&manifest, "manifest", false, "print the service as a manifest that can be applied")
	return namespaced.WithFlag(conn, out, cmdline.WithAt(out, out.WithFlag(cmd), &at), namespaced.Default)
}

func serviceArg(cmd *cobra.Command, arg string) (*eventpb.ServiceRef, error) {
	ref, err := namespaced.Parse(cmd, "service", arg)
	if err != nil {
		return nil, err
	}
	return &eventpb.ServiceRef{Namespace: ref.Namespace, Name: ref.Name}, nil
}

func showService(out *output.Printer, resp *varvev1.GetServiceResponse) {
	out.PrintMoment(resp.At)
	s, object := resp.Service, servicespec.ToKubernetes(resp.Service.Set)
	g := output.NewGrid()
	g.Add("Name", object.Metadata.Namespace+"/"+object.Metadata.Name)
	g.Add("Type", object.Spec.Type)
	g.AddIf("Addresses", strings.Join(serviceAddresses(object), ", "))
	g.AddIf("Pending", s.Pending)
	g.AddIf("Ports", strings.Join(servicePorts(object), ", "))
	g.AddIf("Labels", human.Labels(object.Metadata.Labels))
	g.AddIf("Selector", human.Labels(object.Spec.Selector))
	limits := vip.LimitsIf(s.Limited, s.Set)
	sources := strings.Join(object.Spec.LoadBalancerSourceRanges, ", ")
	if limits.Deny {
		sources = "all except " + sources
	}
	g.AddIf("Sources", sources)
	g.AddIf("Closed", strings.Join(limits.Closed(), ", "))
	g.AddIf("Only on nodes", limits.Nodes)
	g.AddIf("Inside clients", localOnly(object.Spec.InternalTrafficPolicy))
	g.AddIf("Outside clients", localOnly(object.Spec.ExternalTrafficPolicy))
	forwarding, _ := vip.ForwardingMode(s.Set) // an invalid one has no effect
	g.AddIf("Forwarding", forwarding)
	g.AddIf("Prefers", strings.TrimPrefix(object.Spec.TrafficDistribution, "Prefer"))
	if s.Set.AffinitySeconds > 0 {
		g.Add("Affinity", fmt.Sprintf("a client keeps its backend for %d s", s.Set.AffinitySeconds))
	}
	for _, problem := range s.Problems {
		g.Add("Problem", problem)
	}
	g.Add("Created", fmt.Sprintf("at revision %d", s.CreatedRevision))
	g.Add("Changed", fmt.Sprintf("at revision %d", s.Revision))
	out.PrintGrid(g, "")
	showBalancerAddresses(out, s.LoadBalancer, s.Advertised)
	fmt.Fprintln(out.Stdout)
	backends := output.NewGrid("BACKEND", "PORTS", "STATE", "NAME", "NODE", "LIST", "REVISION").Optional("LIST", "REVISION", "NODE")
	for _, b := range s.Backends {
		state := b.State
		switch {
		case state == "usable":
			state = out.Colors.Good.Sprint(state)
		case b.FailedBy != "" || state == "dead":
			state = out.Colors.Bad.Sprint(state)
		}
		backends.Add(b.Address, human.OrDash(strings.Join(b.Ports, " ")), state, human.OrDash(b.Name),
			human.OrDash(strings.Join(append([]string{b.Node}, b.AlsoOn...), " ")), b.List, human.Number(b.Revision))
	}
	out.PrintGrid(backends, "no backends")
}

func localOnly(policy string) string {
	if policy == "Local" {
		return "only get backends on the node that they connect to"
	}
	return ""
}

func serviceDelete(conn *connection.Connection, out *output.Printer) *cobra.Command {
	var requestID string
	var expected uint64
	var ignore bool
	cmd := &cobra.Command{
		Use:               "delete [NAMESPACE/]NAME...",
		Short:             "Delete services with their lists of backends",
		Long:              "Delete services with their lists of backends." + report.ChangeHelp,
		Example:           "  varve service delete web",
		Args:              cobra.MinimumNArgs(1),
		ValidArgsFunction: complete.Each(conn, serviceNames),
		RunE: conn.WithClient(func(c *api.Client, cmd *cobra.Command, args []string) error {
			if len(args) > 1 && (cmd.Flags().Changed("expected-revision") || requestID != "") {
				return exit.Usagef("--expected-revision and --request-id: need a single service, not %d", len(args))
			}
			deleted := out.NewDeletions()
			var behind []*varvev1.NodeBehind
			failed := cmdline.EachOf(args, func(arg string) error {
				ref, err := serviceArg(cmd, arg)
				if err != nil {
					return err
				}
				req := &varvev1.DeleteServiceRequest{Ref: ref, RequestId: requestID}
				if cmd.Flags().Changed("expected-revision") {
					req.ExpectedRevision = &expected
				}
				mayBeLast := ignore || arg == args[len(args)-1]
				resp, err := c.Services.Delete(cmd.Context(), unconfirmed.RequestIf(mayBeLast && behind == nil, req))
				if err != nil {
					return cmdline.IgnoreNotFound(ignore, err)
				}
				behind = append(behind, unconfirmed.Nodes(resp.Trailer())...)
				deleted.Add("service", ref.Namespace+"/"+ref.Name, resp.Msg.Revision)
				return nil
			})
			return report.EndDeletions(cmd.Context(), c, out, deleted, behind, failed)
		}),
	}
	cmdline.AddWriteFlags(cmd.Flags(), &requestID, &expected)
	cmdline.AddIgnoreNotFound(cmd.Flags(), &ignore)
	return namespaced.WithFlag(conn, out, out.WithFlag(cmd), namespaced.Default)
}

func serviceExport(conn *connection.Connection, out *output.Printer) *cobra.Command {
	var req varvev1.ExportServiceRequest
	cmd := &cobra.Command{
		Use:   "export [NAMESPACE/]NAME",
		Short: "Export a service to all connected clusters",
		Long: `
Export a service to all connected clusters as NAME.NAMESPACE.svc.clusterset.local. That
name has the backends of every cluster that exports a service with this name and
namespace. In Kubernetes, create a ServiceExport instead.` + report.ChangeHelp,
		Example:           "  varve service export web\n  varve service export web --withdraw",
		Args:              cmdline.OneArg("NAME"),
		ValidArgsFunction: complete.First(conn, serviceNames),
		RunE: conn.WithClient(func(c *api.Client, cmd *cobra.Command, args []string) (err error) {
			req.Ref, err = serviceArg(cmd, args[0])
			if err != nil {
				return err
			}
			return report.Change(out, cmd, c.Services.Export, &req, func(r *varvev1.ExportServiceResponse) {
				what := "exported as " + r.DnsName
				if req.Withdraw {
					what = "not exported any more"
				}
				fmt.Fprintf(out.Stdout, "service %s/%s %s at revision %d\n", req.Ref.Namespace, req.Ref.Name, what, r.Revision)
			})
		}),
	}
	cmd.Flags().BoolVar(&req.Withdraw, "withdraw", false, "stop exporting the service")
	return namespaced.WithFlag(conn, out, out.WithFlag(cmd), namespaced.Default)
}

func serviceExports(conn *connection.Connection, out *output.Printer) *cobra.Command {
	var req varvev1.ListExportedServicesRequest
	cmd := &cobra.Command{
		Use:   "exports",
		Short: "List the services that this cluster and connected ones export",
		Long: `
List the services that this cluster and connected clusters export. It also shows where
the clusters define a service differently; the exit code is then 1.`,
		Example: "  varve service exports",
		Args:    cmdline.NoArgs,
		RunE: conn.WithClient(func(c *api.Client, cmd *cobra.Command, _ []string) error {
			resp, err := c.Services.ListExported(cmd.Context(), connect.NewRequest(&req))
			if err != nil {
				return err
			}
			wrong := false
			err = out.Print(resp.Msg, func() {
				out.PrintMoment(resp.Msg.At)
				g := output.NewGrid("NAME", "ADDRESSES", "BACKENDS", "EXPORTED BY")
				for _, s := range resp.Msg.Services {
					g.Add(s.DnsName, human.OrDash(strings.Join(s.Addresses, " ")), human.Number(s.Usable), human.OrDash(strings.Join(s.Clusters, " ")))
				}
				out.PrintGrid(g, "no service is exported; `varve service export NAME` exports one")
			})
			for _, s := range resp.Msg.Services {
				for _, problem := range s.Problems {
					wrong = true
					if out.Format == output.Table {
						fmt.Fprintf(out.Stdout, "%s%s/%s: %s\n", out.Colors.Bad.Sprint("problem: "), s.Namespace, s.Name, problem)
					}
				}
			}
			return cmp.Or(err, report.Exit(finding.Report{Broken: wrong}))
		}),
	}
	return cmdline.WithAt(out, out.WithFlag(cmd), &req.At)
}

// serviceNames returns the names of services: with -n those of that namespace, otherwise all, as
// NAMESPACE/NAME.
func serviceNames(ctx context.Context, c *api.Client, cmd *cobra.Command) ([]string, error) {
	flag := cmd.Flags().Lookup("namespace")
	resp, err := c.Services.List(ctx, connect.NewRequest(&varvev1.ListServicesRequest{}))
	if err != nil {
		return nil, err
	}
	var out []string
	for _, s := range resp.Msg.Services {
		ref, describe := s.Set.GetRef(), "\t"+human.Plural(int(s.Usable), "backend")
		switch {
		case ref.GetNamespace() == flag.Value.String():
			out = append(out, ref.GetName()+describe)
		case !flag.Changed:
			out = append(out, ref.GetNamespace()+"/"+ref.GetName()+describe)
		}
	}
	return out, nil
}
