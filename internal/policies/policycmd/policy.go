// Package policycmd has the commands of `varve policy`.
package policycmd

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"connectrpc.com/connect"
	"github.com/spf13/cobra"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/gitops"
	"github.com/varve-net/varve/internal/kit/cli/calls"
	"github.com/varve-net/varve/internal/kit/cli/cmdline"
	"github.com/varve-net/varve/internal/kit/cli/complete"
	"github.com/varve-net/varve/internal/kit/cli/connection"
	"github.com/varve-net/varve/internal/kit/cli/exit"
	"github.com/varve-net/varve/internal/kit/cli/fileargs"
	"github.com/varve-net/varve/internal/kit/cli/human"
	"github.com/varve-net/varve/internal/kit/cli/namespaced"
	"github.com/varve-net/varve/internal/kit/cli/output"
	"github.com/varve-net/varve/internal/kit/cli/policyref"
	"github.com/varve-net/varve/internal/kit/cli/render"
	"github.com/varve-net/varve/internal/kit/cli/report"
	"github.com/varve-net/varve/internal/kit/unconfirmed"
	"github.com/varve-net/varve/internal/x/input"
	"github.com/varve-net/varve/internal/x/yamltext"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/policy/policytest"
)

// Policy returns `varve policy`. newKernel makes the engine "bpf" of `policy test`.
func Policy(conn *connection.Connection, out *output.Printer, newKernel func() (policytest.Engine, error)) *cobra.Command {
	cmd := cmdline.Group("policy", "Apply, list, delete, check and test policies", `
Policies are NetworkPolicy, ClusterNetworkPolicy, CiliumNetworkPolicy and CiliumClusterwideNetworkPolicy,
in YAML or JSON, and CiliumCIDRGroup, the CIDRs that they name. varve refuses a policy with a field that it does not enforce.
`+policyref.Help, `
  varve policy validate web.yaml
  varve policy apply -f web.yaml
  varve policy list
  varve policy delete cnp/default/web
  varve policy verdict --from web --to db --port 5432/tcp
  varve policy diff main HEAD
  varve policy test cases.jsonl
  varve policy adopt`)
	cmd.Aliases = []string{"policies"}
	cmd.AddCommand(policyApply(conn, out), policyList(conn, out), policyGet(conn, out), policyDelete(conn, out),
		policyValidate(conn, out), policyVerdict(conn, out), policyDiff(conn, out), policyTest(out, newKernel), policyUnused(conn, out))
	return cmd
}

func policyList(conn *connection.Connection, out *output.Printer) *cobra.Command {
	var at string
	cmd := &cobra.Command{
		Use:     "list",
		Short:   "List the policies",
		Example: "  varve policy list\n  varve policy list -n shop -o json",
		Args:    cmdline.NoArgs,
		RunE: conn.WithClient(func(c *api.Client, cmd *cobra.Command, _ []string) error {
			ns, _ := cmd.Flags().GetString("namespace")
			return calls.AndPrint(out, cmd, c.Policies.List,
				&varvev1.ListPoliciesRequest{Namespace: ns, At: at}, func(r *varvev1.ListPoliciesResponse) {
					out.PrintMoment(r.At)
					g := output.NewGrid("KIND", "NAMESPACE", "NAME", "REVISION", "RULES", "ENDPOINTS").Optional("REVISION", "RULES")
					for _, p := range r.Policies {
						g.Add(policy.KindName(p.Ref.GetKind()), human.OrDash(p.Ref.GetNamespace()), p.Ref.GetName(),
							human.Number(p.Revision), human.Number(render.RuleCount(p.Specs)), human.Number(p.ClusterEndpoints)+auditNote(p))
					}
					out.PrintGrid(g, "no policies")
				})
		}),
	}
	return namespaced.WithFlag(conn, out, cmdline.WithAt(out, out.WithFlag(cmd), &at), "")
}

func policyGet(conn *connection.Connection, out *output.Printer) *cobra.Command {
	var at string
	cmd := &cobra.Command{
		Use:   "get POLICY",
		Short: "Show one policy",
		Long: strings.TrimSpace(`
Show one policy. With -o yaml or -o json it prints the manifest as it was applied.
` + policyref.Help),
		Example:           "  varve policy get default/web\n  varve policy get cnp/default/web -o yaml",
		Args:              cmdline.OneArg("POLICY"),
		ValidArgsFunction: complete.First(conn, complete.Policies),
		RunE: conn.WithClient(func(c *api.Client, cmd *cobra.Command, args []string) error {
			refs, err := policyref.Find(cmd.Context(), conn, cmd, args, at, false)
			if err != nil {
				return err
			}
			resp, err := c.Policies.Get(cmd.Context(), connect.NewRequest(&varvev1.GetPolicyRequest{Ref: refs[0].PB(), At: at}))
			if err != nil {
				return err
			}
			p := resp.Msg.Policy
			switch {
			case out.Format == output.Table:
				out.PrintMoment(resp.Msg.At)
				return showPolicy(out, p)
			case p.GetManifest() == "":
				// The policy was appended as an event, so there is no manifest to print.
				return out.Print(p, nil)
			default:
				return out.PrintJSON([]byte(p.Manifest))
			}
		}),
	}
	return namespaced.WithFlag(conn, out, cmdline.WithAt(out, out.WithFlag(cmd), &at), namespaced.Default)
}

// auditNote follows the endpoints of a policy that is not enforced on all of them.
func auditNote(p *varvev1.Policy) string {
	if slices.ContainsFunc(p.GetSpecs(), (*eventpb.PolicySpec).GetAudit) {
		return " (audit mode: not enforced)"
	}
	var reasons []string
	if p.GetAuditedEndpoints() > 0 {
		reasons = append(reasons, "audit mode")
	}
	if p.GetUnenforcedEndpoints() > 0 {
		reasons = append(reasons, "--enable-policy=never")
	}
	switch exempt := p.GetAuditedEndpoints() + p.GetUnenforcedEndpoints(); exempt {
	case 0:
		return ""
	case p.GetClusterEndpoints():
		return fmt.Sprintf(" (%s: not enforced)", strings.Join(reasons, ", "))
	default:
		return fmt.Sprintf(" (%s: not enforced on %d)", strings.Join(reasons, ", "), exempt)
	}
}

func showPolicy(out *output.Printer, p *varvev1.Policy) error {
	g := output.NewGrid()
	g.Add("Kind", policy.KindName(p.GetRef().GetKind()))
	g.AddIf("Namespace", p.GetRef().GetNamespace())
	g.Add("Name", p.GetRef().GetName())
	g.Add("Created", fmt.Sprintf("at revision %d", p.GetCreatedRevision()))
	g.Add("Changed", fmt.Sprintf("at revision %d", p.GetRevision()))
	if p.GetRef().GetKind() != policy.KindCiliumCIDRGroup {
		g.Add("Rules", human.Number(render.RuleCount(p.GetSpecs())))
		names := strings.Join(p.GetEndpoints(), ", ")
		if others := int(p.GetClusterEndpoints()) - len(p.GetEndpoints()); others > 0 {
			names = strings.TrimPrefix(fmt.Sprintf("%s, and %d on other nodes", names, others), ", and ")
		}
		g.Add("Endpoints", human.OrDash(names)+auditNote(p))
	}
	out.PrintGrid(g, "")
	if p.GetManifest() == "" {
		return nil
	}
	text, err := yamltext.FromJSON([]byte(p.Manifest))
	if err != nil {
		return fmt.Errorf("manifest of %s: %w", policyref.Arg(p.Ref), err)
	}
	_, err = fmt.Fprintf(out.Data, "\n%s", text)
	return err
}

func policyDelete(conn *connection.Connection, out *output.Printer) *cobra.Command {
	var files []string
	var requestID string
	var expected uint64
	var ignore bool
	cmd := &cobra.Command{
		Use:               "delete POLICY... | -f FILE",
		Short:             "Delete policies",
		Long:              strings.TrimSpace("Delete policies by name, or those that a manifest names.\n"+policyref.Help) + report.ChangeHelp,
		Example:           "  varve policy delete cnp/default/web\n  varve policy delete -f web.yaml",
		ValidArgsFunction: complete.Each(conn, complete.Policies),
		RunE: conn.WithClient(func(c *api.Client, cmd *cobra.Command, args []string) error {
			refs, absent := policiesToDelete(conn, out, cmd, c, args, files, requestID)
			if absent != nil && !errors.Is(absent, cmdline.ErrNotFound) {
				return absent
			}
			one := cmd.Flags().Changed("expected-revision") || requestID != ""
			if named := max(len(refs), len(args)); one && named > 1 {
				return exit.Usagef("--expected-revision and --request-id: need a single policy, not %d", named)
			}
			deleted := out.NewDeletions()
			var behind []*varvev1.NodeBehind
			refs = groupsLast(refs)
			failed := cmdline.EachOf(refs, func(ref policy.Ref) error {
				req := &varvev1.DeletePolicyRequest{Ref: ref.PB(), RequestId: requestID}
				if cmd.Flags().Changed("expected-revision") {
					req.ExpectedRevision = &expected
				}
				mayBeLast := ignore || ref == refs[len(refs)-1]
				resp, err := c.Policies.Delete(cmd.Context(), unconfirmed.RequestIf(mayBeLast && behind == nil, req))
				if err != nil {
					return cmdline.IgnoreNotFound(ignore, fmt.Errorf("policy %w", err))
				}
				behind = append(behind, unconfirmed.Nodes(resp.Trailer())...)
				deleted.Add("policy", ref.String(), resp.Msg.Revision)
				return nil
			})
			return report.EndDeletions(cmd.Context(), c, out, deleted, behind, errors.Join(cmdline.IgnoreNotFound(ignore, absent), failed))
		}),
	}
	flags := cmd.Flags()
	flags.StringArrayVarP(&files, "filename", "f", nil, "delete the policies in this manifest: a file, a directory, or -")
	cmdline.AddWriteFlags(flags, &requestID, &expected)
	cmdline.AddIgnoreNotFound(flags, &ignore)
	_ = cmd.MarkFlagFilename("filename", "yaml", "yml", "json")
	return namespaced.WithFlag(conn, out, gitops.WithTree(out.WithFlag(cmd)), namespaced.Default)
}

// groupsLast puts CIDR groups behind the policies, whose deny rules may need them.
func groupsLast(refs []policy.Ref) []policy.Ref {
	var policies, groups []policy.Ref
	for _, ref := range refs {
		if ref.Kind == policy.KindCiliumCIDRGroup {
			groups = append(groups, ref)
		} else {
			policies = append(policies, ref)
		}
	}
	return append(policies, groups...)
}

func policiesToDelete(
	conn *connection.Connection, out *output.Printer, cmd *cobra.Command, c *api.Client, args, files []string, requestID string,
) ([]policy.Ref, error) {
	if len(files) == 0 {
		if len(args) == 0 {
			return nil, exit.Usagef("no policy is given; name policies, or a manifest with -f")
		}
		if requestID != "" && len(args) == 1 {
			return policyref.FindForRequest(conn, cmd, c, args[0], requestID)
		}
		return policyref.Find(cmd.Context(), conn, cmd, args, "", true)
	}
	if len(args) > 0 {
		return nil, exit.Usagef("give either names or -f, not both")
	}
	manifests, err := gitops.FindFiles(out, cmd, files, input.Unknown) // only the names count
	if err != nil {
		return nil, err
	}
	var namespace string
	if flag := cmd.Flag("namespace"); flag.Changed {
		namespace = flag.Value.String()
	}
	refs, err := policyRefs(out, manifests, namespace)
	if err != nil {
		return nil, err
	}
	if len(refs) == 0 {
		return nil, exit.Usagef("%s: names no policy", strings.Join(files, ", "))
	}
	return refs, nil
}

// policyRefs returns the names of the policies in files. It does not parse the rest, so that policies can be
// deleted that this version would not accept. If namespace is not empty, the policies must name that one or none.
func policyRefs(out *output.Printer, files []input.File, namespace string) ([]policy.Ref, error) {
	var refs []policy.Ref
	var passed input.PassedOver
	for _, f := range files {
		for o, err := range f.Objects() {
			if err != nil {
				return nil, exit.Usagef("%w", err)
			}
			if (o.Kind == "" && o.Name == "") || passed.Add(o, input.Policy) {
				continue
			}
			ref, err := policyRefOf(o, namespace)
			if err != nil {
				return nil, exit.Usagef("%w", input.AsError(err).In(f.Name))
			}
			refs = append(refs, ref)
		}
	}
	fileargs.WarnPassedOver(out, &passed)
	return refs, nil
}

func policyRefOf(o input.Object, namespace string) (policy.Ref, error) {
	kind, err := policy.ParseKind(o.Kind)
	if err != nil || o.Class == input.Foreign || o.IsTwo() {
		return policy.Ref{}, o.Refusal(
			"use CiliumNetworkPolicy, CiliumClusterwideNetworkPolicy, NetworkPolicy, ClusterNetworkPolicy or CiliumCIDRGroup",
		)
	}
	r := policy.Ref{Kind: kind, Name: o.Name}
	if policy.KindNamespaced(kind) {
		r.Namespace = cmp.Or(o.Namespace, namespace, namespaced.Default)
		if namespace != "" && r.Namespace != namespace {
			return r, &input.Error{
				Line:    o.Line,
				Problem: fmt.Sprintf("metadata.namespace: is %.80q, but --namespace is %.80q; leave the flag out", r.Namespace, namespace),
			}
		}
	}
	if err := r.Check(); err != nil {
		return r, &input.Error{Line: o.Line, Problem: err.Error()}
	}
	return r, nil
}
