package cli

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"path"
	"strings"

	"connectrpc.com/connect"
	"github.com/spf13/cobra"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/input"
	"github.com/varve-net/varve/internal/model/edge"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/service"
)

func (a *app) serviceCommand() *cobra.Command {
	cmd := group("service", "Give several backends one address", `
A service is an address and ports that stand for many backends. Write it as Kubernetes
does: a Service whose selector finds endpoints of its namespace, or one without selector
and an EndpointSlice that lists addresses.`, `
  varve service apply -f web.yaml
  varve service list
  varve service get web
  varve service get 10.96.3.7 --at -1d`)
	cmd.Aliases = []string{"services", "svc"}
	cmd.AddCommand(a.serviceApply(), a.serviceList(), a.serviceGet(), a.serviceDelete(), a.serviceEdge(), a.serviceExport(), a.serviceExports())
	return cmd
}

func (a *app) serviceApply() *cobra.Command {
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
command returns when the service is in force in this node's kernel.

It also applies Cilium's kinds for pools of addresses, L2 announcements and BGP.`,
		Example: `
  varve service apply -f web.yaml
  kubectl get service,endpointslice -o yaml | varve service apply -`,
		RunE: a.withClient(func(c *api.Client, cmd *cobra.Command, args []string) error {
			manifests, err := a.readManifests(append(files, args...), input.Service, exitUsage)
			if err != nil {
				return err
			}
			if requestID != "" && len(manifests) > 1 {
				return usagef("--request-id: needs a single file, not %d", len(manifests))
			}
			var all varvev1.ApplyServicesResponse
			seen := sources{}
			for _, m := range manifests {
				resp, err := c.Services.Apply(cmd.Context(), connect.NewRequest(&varvev1.ApplyServicesRequest{
					Manifest: string(m.Text), Source: m.Name, RequestId: requestID, DryRun: dryRun,
				}))
				if err != nil {
					return err
				}
				for _, s := range resp.Msg.Applied {
					if w := seen.add(s.Kind+" "+path.Join(s.Namespace, s.Name), m.Name); w != nil {
						resp.Msg.Warnings = append(resp.Msg.Warnings, findingLine(w.Source, 0, w.Path, w.Problem, w.Remedy))
					}
				}
				all.Applied = append(all.Applied, resp.Msg.Applied...)
				all.Warnings = append(all.Warnings, resp.Msg.Warnings...)
				if a.output == formatTable {
					a.printServicesApplied(resp.Msg, dryRun)
				}
			}
			return a.print(&all, func() {})
		}),
	}
	flags := cmd.Flags()
	flags.StringArrayVarP(&files, "filename", "f", nil, "manifest: a file, a directory, or - for standard input; repeatable")
	flags.BoolVar(&dryRun, "dry-run", false, "only show what would change")
	flags.StringVar(&requestID, "request-id", "", "a retry with the same id changes nothing again")
	_ = cmd.MarkFlagFilename("filename", "yaml", "yml", "json")
	return a.withRecursive(a.withOutput(cmd))
}

func (a *app) printServicesApplied(resp *varvev1.ApplyServicesResponse, dryRun bool) {
	for _, s := range resp.Applied {
		action := strings.ToLower(s.Action.String())
		if s.Action != varvev1.AppliedService_UNCHANGED {
			action = a.colors.good.Sprint(action)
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
		fmt.Fprintf(a.stdout, "%s %s %s %s\n", s.Kind, path.Join(s.Namespace, s.Name), action, when)
	}
	for _, w := range resp.Warnings {
		fmt.Fprintf(a.stderr, "varve: warning: %s\n", w)
	}
}

func (a *app) serviceList() *cobra.Command {
	var at string
	cmd := &cobra.Command{
		Use:     "list",
		Aliases: []string{"ls"},
		Short:   "List the services",
		Example: "  varve service list\n  varve service list -n shop --at 09:00",
		Args:    noArgs,
		RunE: a.withClient(func(c *api.Client, cmd *cobra.Command, _ []string) error {
			ns, _ := cmd.Flags().GetString("namespace")
			return callAndPrint(a, cmd, c.Services.List, &varvev1.ListServicesRequest{Namespace: ns, At: at}, func(r *varvev1.ListServicesResponse) {
				a.printMoment(r.At)
				g := newGrid("NAMESPACE", "NAME", "TYPE", "ADDRESSES", "PORTS", "BACKENDS", "REVISION").optional("REVISION", "TYPE")
				for _, s := range r.Services {
					object := service.ToKubernetes(s.Set)
					g.add(object.Metadata.Namespace, object.Metadata.Name, object.Spec.Type, orDash(strings.Join(serviceAddresses(object), " ")),
						orDash(strings.Join(servicePorts(object), " ")), number(s.Usable), number(s.Revision))
				}
				a.printGrid(g, "no services")
			})
		}),
	}
	return a.withNamespace(a.withAt(a.withOutput(cmd), &at), "")
}

func serviceAddresses(s *service.Service) []string {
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
func servicePorts(s *service.Service) []string {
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

func (a *app) serviceGet() *cobra.Command {
	var at string
	var manifest bool
	cmd := &cobra.Command{
		Use:   "get [NAMESPACE/]NAME | ADDRESS",
		Short: "Show one service and its backends",
		Long: `
Show a service and its backends, and which node answers for each address of its load
balancer. Name the service, or give one of its addresses. With --at, show it as it was
then.`,
		Example:           "  varve service get web\n  varve service get 10.96.3.7 --at -1d\n  varve service get web --manifest >web.yaml",
		Args:              oneArg("NAME"),
		ValidArgsFunction: a.completeFirst(serviceNames),
		RunE: a.withClient(func(c *api.Client, cmd *cobra.Command, args []string) error {
			req := &varvev1.GetServiceRequest{At: at}
			if address, err := netip.ParseAddr(args[0]); err == nil {
				req.Address = address.String()
			} else if req.Ref, err = serviceArg(cmd, args[0]); err != nil {
				return err
			}
			resp, err := c.Services.Get(cmd.Context(), connect.NewRequest(req))
			if err != nil {
				return err
			}
			if manifest {
				doc, err := json.Marshal(service.ToKubernetes(resp.Msg.Service.Set))
				if err != nil {
					return err
				}
				if a.output == formatTable {
					a.output = formatYAML
				}
				return a.printJSON(doc)
			}
			return a.print(resp.Msg, func() { a.showService(resp.Msg) })
		}),
	}
	cmd.Flags().BoolVar(&manifest, "manifest", false, "print the service as a manifest that can be applied")
	return a.withNamespace(a.withAt(a.withOutput(cmd), &at), defaultNamespace)
}

func serviceArg(cmd *cobra.Command, arg string) (*eventpb.ServiceRef, error) {
	ref, err := parseNamespacedName(cmd, "service", arg)
	if err != nil {
		return nil, err
	}
	return &eventpb.ServiceRef{Namespace: ref.namespace, Name: ref.name}, nil
}

func (a *app) showService(resp *varvev1.GetServiceResponse) {
	a.printMoment(resp.At)
	s, object := resp.Service, service.ToKubernetes(resp.Service.Set)
	g := newGrid()
	g.add("Name", object.Metadata.Namespace+"/"+object.Metadata.Name)
	g.add("Type", object.Spec.Type)
	g.addIf("Addresses", strings.Join(serviceAddresses(object), ", "))
	g.addIf("Pending", s.Pending)
	g.addIf("Ports", strings.Join(servicePorts(object), ", "))
	g.addIf("Labels", labelList(object.Metadata.Labels))
	g.addIf("Selector", labelList(object.Spec.Selector))
	limits := edge.LimitsIf(s.Limited, s.Set)
	sources := strings.Join(object.Spec.LoadBalancerSourceRanges, ", ")
	if limits.Deny {
		sources = "all except " + sources
	}
	g.addIf("Sources", sources)
	g.addIf("Closed", strings.Join(limits.Closed(), ", "))
	g.addIf("Only on nodes", limits.Nodes)
	g.addIf("Inside clients", localOnly(object.Spec.InternalTrafficPolicy))
	g.addIf("Outside clients", localOnly(object.Spec.ExternalTrafficPolicy))
	g.addIf("Prefers", strings.TrimPrefix(object.Spec.TrafficDistribution, "Prefer"))
	if s.Set.AffinitySeconds > 0 {
		g.add("Affinity", fmt.Sprintf("a client keeps its backend for %d s", s.Set.AffinitySeconds))
	}
	g.add("Created", fmt.Sprintf("at revision %d", s.CreatedRevision))
	g.add("Changed", fmt.Sprintf("at revision %d", s.Revision))
	a.printGrid(g, "")
	a.showBalancerAddresses(s.LoadBalancer)
	fmt.Fprintln(a.stdout)
	backends := newGrid("BACKEND", "PORTS", "STATE", "NAME", "NODE", "LIST", "REVISION").optional("LIST", "REVISION", "NODE")
	for _, b := range s.Backends {
		state := b.State
		switch {
		case state == "usable":
			state = a.colors.good.Sprint(state)
		case b.FailedBy != "":
			state = a.colors.bad.Sprint(state)
		}
		backends.add(b.Address, orDash(strings.Join(b.Ports, " ")), state, orDash(b.Name), orDash(strings.Join(append([]string{b.Node}, b.AlsoOn...), " ")), b.List, number(b.Revision))
	}
	a.printGrid(backends, "no backends")
}

func localOnly(policy string) string {
	if policy == "Local" {
		return "only get backends on the node that they connect to"
	}
	return ""
}

func (a *app) serviceDelete() *cobra.Command {
	var requestID string
	var expected uint64
	var ignore bool
	cmd := &cobra.Command{
		Use:               "delete [NAMESPACE/]NAME...",
		Aliases:           []string{"rm"},
		Short:             "Delete services with their lists of backends",
		Example:           "  varve service delete web",
		Args:              cobra.MinimumNArgs(1),
		ValidArgsFunction: a.completeEach(serviceNames),
		RunE: a.withClient(func(c *api.Client, cmd *cobra.Command, args []string) error {
			if len(args) > 1 && (cmd.Flags().Changed("expected-revision") || requestID != "") {
				return usagef("--expected-revision and --request-id: need a single service, not %d", len(args))
			}
			out := deletions{app: a, Deleted: []deletion{}}
			return errors.Join(eachOf(args, func(arg string) error {
				ref, err := serviceArg(cmd, arg)
				if err != nil {
					return err
				}
				req := &varvev1.DeleteServiceRequest{Ref: ref, RequestId: requestID}
				if cmd.Flags().Changed("expected-revision") {
					req.ExpectedRevision = &expected
				}
				resp, err := c.Services.Delete(cmd.Context(), connect.NewRequest(req))
				if err != nil {
					return ignoreNotFound(ignore, err)
				}
				out.add("service", ref.Namespace+"/"+ref.Name, resp.Msg.Revision)
				return nil
			}), out.end())
		}),
	}
	addWriteFlags(cmd.Flags(), &requestID, &expected)
	addIgnoreNotFound(cmd.Flags(), &ignore)
	return a.withNamespace(a.withOutput(cmd), defaultNamespace)
}

func (a *app) serviceExport() *cobra.Command {
	var req varvev1.ExportServiceRequest
	cmd := &cobra.Command{
		Use:   "export [NAMESPACE/]NAME",
		Short: "Export a service to all connected clusters",
		Long: `
Export a service to all connected clusters as NAME.NAMESPACE.svc.clusterset.local. That
name has the backends of every cluster that exports a service with this name and
namespace. In Kubernetes, create a ServiceExport instead.`,
		Example:           "  varve service export web\n  varve service export web --withdraw",
		Args:              oneArg("NAME"),
		ValidArgsFunction: a.completeFirst(serviceNames),
		RunE: a.withClient(func(c *api.Client, cmd *cobra.Command, args []string) (err error) {
			if req.Ref, err = serviceArg(cmd, args[0]); err != nil {
				return err
			}
			return callAndPrint(a, cmd, c.Services.Export, &req, func(r *varvev1.ExportServiceResponse) {
				what := "exported as " + r.DnsName
				if req.Withdraw {
					what = "not exported any more"
				}
				fmt.Fprintf(a.stdout, "service %s/%s %s at revision %d\n", req.Ref.Namespace, req.Ref.Name, what, r.Revision)
			})
		}),
	}
	cmd.Flags().BoolVar(&req.Withdraw, "withdraw", false, "stop exporting it")
	return a.withNamespace(a.withOutput(cmd), defaultNamespace)
}

func (a *app) serviceExports() *cobra.Command {
	var req varvev1.ListExportedServicesRequest
	cmd := &cobra.Command{
		Use:   "exports",
		Short: "List the services that this cluster and connected ones export",
		Long: `
List the services that this cluster and connected clusters export. It also shows where
the clusters define a service differently; the exit code is then 1.`,
		Example: "  varve service exports",
		Args:    noArgs,
		RunE: a.withClient(func(c *api.Client, cmd *cobra.Command, _ []string) error {
			resp, err := aboutMoment(c.Services.ListExported)(cmd.Context(), connect.NewRequest(&req))
			if err != nil {
				return err
			}
			wrong := false
			err = a.print(resp.Msg, func() {
				a.printMoment(resp.Msg.At)
				g := newGrid("NAME", "ADDRESSES", "BACKENDS", "EXPORTED BY")
				for _, s := range resp.Msg.Services {
					g.add(s.DnsName, orDash(strings.Join(s.Addresses, " ")), number(s.Usable), orDash(strings.Join(s.Clusters, " ")))
				}
				a.printGrid(g, "no service is exported; `varve service export NAME` exports one")
			})
			for _, s := range resp.Msg.Services {
				for _, problem := range s.Problems {
					wrong = true
					if a.output == formatTable {
						fmt.Fprintf(a.stdout, "%s%s/%s: %s\n", a.colors.bad.Sprint("problem: "), s.Namespace, s.Name, problem)
					}
				}
			}
			if err == nil && wrong {
				return errNo
			}
			return err
		}),
	}
	return a.withAt(a.withOutput(cmd), &req.At)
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
		ref, describe := s.Set.GetRef(), "\t"+plural(int(s.Usable), "backend")
		switch {
		case ref.GetNamespace() == flag.Value.String():
			out = append(out, ref.GetName()+describe)
		case !flag.Changed:
			out = append(out, ref.GetNamespace()+"/"+ref.GetName()+describe)
		}
	}
	return out, nil
}
