package cli

import (
	"errors"
	"fmt"
	"strings"

	"connectrpc.com/connect"
	"github.com/spf13/cobra"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/yamltext"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

func (a *app) policyCommand() *cobra.Command {
	cmd := group("policy", "Apply, list, delete, check and test policies", `
Policies are NetworkPolicy, ClusterNetworkPolicy, CiliumNetworkPolicy and CiliumClusterwideNetworkPolicy,
in YAML or JSON, and CiliumCIDRGroup, the ranges that they name. varve refuses a policy with a field that it does not enforce.
`+policyRefHelp, `
  varve policy validate web.yaml
  varve policy apply -f web.yaml
  varve policy list
  varve policy delete cnp/default/web
  varve policy verdict --from web --to db --port 5432/tcp
  varve policy diff main HEAD
  varve policy test cases.jsonl
  varve policy suggest --since 24h`)
	cmd.Aliases = []string{"policies"}
	cmd.AddCommand(a.policyApply(), a.policyList(), a.policyGet(), a.policyDelete(), a.policyValidate(), a.policyVerdict(), a.policyDiff(), a.policyTest(), a.policySuggest())
	cmd.AddCommand(a.policyUnused())
	return cmd
}

func (a *app) policyList() *cobra.Command {
	var at string
	cmd := &cobra.Command{
		Use:     "list",
		Aliases: []string{"ls"},
		Short:   "List the policies",
		Example: "  varve policy list\n  varve policy list -n shop -o json",
		Args:    noArgs,
		RunE: a.withClient(func(c *api.Client, cmd *cobra.Command, _ []string) error {
			ns, _ := cmd.Flags().GetString("namespace")
			return callAndPrint(a, cmd, c.Policies.List, &varvev1.ListPoliciesRequest{Namespace: ns, At: at}, func(r *varvev1.ListPoliciesResponse) {
				a.printMoment(r.At)
				g := newGrid("KIND", "NAMESPACE", "NAME", "REVISION", "RULES", "ENDPOINTS").optional("REVISION", "RULES")
				for _, p := range r.Policies {
					g.add(policy.KindName(p.Ref.GetKind()), orDash(p.Ref.GetNamespace()), p.Ref.GetName(),
						number(p.Revision), number(ruleCount(p.Specs)), number(selectedCount(p)))
				}
				a.printGrid(g, "no policies")
			})
		}),
	}
	return a.withNamespace(a.withAt(a.withOutput(cmd), &at), "")
}

// selectedCount returns how many endpoints of the cluster a policy selects. An agent of an earlier release tells
// only its own.
func selectedCount(p *varvev1.Policy) int {
	return max(int(p.GetClusterEndpoints()), len(p.GetEndpoints()))
}

func ruleCount(specs []*eventpb.PolicySpec) int {
	n := 0
	for _, s := range specs {
		n += len(s.Ingress) + len(s.Egress) + len(s.IngressDeny) + len(s.EgressDeny)
	}
	return n
}

func (a *app) policyGet() *cobra.Command {
	var at string
	cmd := &cobra.Command{
		Use:   "get POLICY",
		Short: "Show one policy",
		Long: strings.TrimSpace(`
Show one policy. With -o yaml or -o json it prints the manifest as it was applied.
` + policyRefHelp),
		Example:           "  varve policy get default/web\n  varve policy get cnp/default/web -o yaml",
		Args:              oneArg("POLICY"),
		ValidArgsFunction: a.completeFirst(policyNames),
		RunE: a.withClient(func(c *api.Client, cmd *cobra.Command, args []string) error {
			refs, err := a.findPolicies(cmd.Context(), cmd, args, at, false)
			if err != nil {
				return err
			}
			resp, err := c.Policies.Get(cmd.Context(), connect.NewRequest(&varvev1.GetPolicyRequest{Ref: refs[0].PB(), At: at}))
			if err != nil {
				return err
			}
			p := resp.Msg.Policy
			switch {
			case a.output == formatTable:
				a.printMoment(resp.Msg.At)
				return a.showPolicy(p)
			case p.GetManifest() == "":
				// The policy was appended as an event, so there is no manifest to print.
				return a.print(p, nil)
			default:
				return a.printJSON([]byte(p.Manifest))
			}
		}),
	}
	return a.withNamespace(a.withAt(a.withOutput(cmd), &at), defaultNamespace)
}

func (a *app) showPolicy(p *varvev1.Policy) error {
	g := newGrid()
	g.add("Kind", policy.KindName(p.GetRef().GetKind()))
	g.addIf("Namespace", p.GetRef().GetNamespace())
	g.add("Name", p.GetRef().GetName())
	g.add("Created", fmt.Sprintf("at revision %d", p.GetCreatedRevision()))
	g.add("Changed", fmt.Sprintf("at revision %d", p.GetRevision()))
	if p.GetRef().GetKind() != policy.KindCiliumCIDRGroup {
		g.add("Rules", number(ruleCount(p.GetSpecs())))
		names := strings.Join(p.GetEndpoints(), ", ")
		if others := selectedCount(p) - len(p.GetEndpoints()); others > 0 {
			names = strings.TrimPrefix(fmt.Sprintf("%s, and %d on other nodes", names, others), ", and ")
		}
		g.add("Endpoints", orDash(names))
	}
	a.printGrid(g, "")
	if p.GetManifest() == "" {
		return nil
	}
	text, err := yamltext.FromJSON([]byte(p.Manifest))
	if err != nil {
		return fmt.Errorf("manifest of %s: %w", refArg(p.Ref), err)
	}
	_, err = fmt.Fprintf(a.stdout, "\n%s", text)
	return err
}

func (a *app) policyDelete() *cobra.Command {
	var files []string
	var requestID string
	var expected uint64
	var ignore bool
	cmd := &cobra.Command{
		Use:               "delete POLICY... | -f FILE",
		Aliases:           []string{"rm"},
		Short:             "Delete policies",
		Long:              strings.TrimSpace("Delete policies by name, or those that a manifest names.\n" + policyRefHelp),
		Example:           "  varve policy delete cnp/default/web\n  varve policy delete -f web.yaml",
		ValidArgsFunction: a.completeEach(policyNames),
		RunE: a.withClient(func(c *api.Client, cmd *cobra.Command, args []string) error {
			refs, absent := a.policiesToDelete(cmd, c, args, files, requestID)
			if absent != nil && !errors.Is(absent, errNotFound) {
				return absent
			}
			one := cmd.Flags().Changed("expected-revision") || requestID != ""
			if one && len(refs) > 1 {
				return usagef("--expected-revision and --request-id: need a single policy, not %d", len(refs))
			}
			out := deletions{app: a, Deleted: []deletion{}}
			return errors.Join(ignoreNotFound(ignore, absent), eachOf(refs, func(ref policy.Ref) error {
				req := &varvev1.DeletePolicyRequest{Ref: ref.PB(), RequestId: requestID}
				if cmd.Flags().Changed("expected-revision") {
					req.ExpectedRevision = &expected
				}
				resp, err := c.Policies.Delete(cmd.Context(), connect.NewRequest(req))
				if err != nil {
					return ignoreNotFound(ignore, fmt.Errorf("policy %w", err))
				}
				out.add("policy", ref.String(), resp.Msg.Revision)
				return nil
			}), out.end())
		}),
	}
	flags := cmd.Flags()
	flags.StringArrayVarP(&files, "filename", "f", nil, "delete the policies in this manifest: a file, a directory, or -")
	addWriteFlags(flags, &requestID, &expected)
	addIgnoreNotFound(flags, &ignore)
	_ = cmd.MarkFlagFilename("filename", "yaml", "yml", "json")
	return a.withNamespace(a.withRecursive(a.withOutput(cmd)), defaultNamespace)
}

func (a *app) policiesToDelete(cmd *cobra.Command, c *api.Client, args, files []string, requestID string) ([]policy.Ref, error) {
	if len(files) == 0 {
		if len(args) == 0 {
			return nil, usagef("no policy is given; name policies, or a manifest with -f")
		}
		if requestID != "" && len(args) == 1 {
			if refs, err := deletedBefore(cmd, c, args[0], requestID); err != nil || len(refs) > 0 {
				return refs, err
			}
		}
		return a.findPolicies(cmd.Context(), cmd, args, "", true)
	}
	if len(args) > 0 {
		return nil, usagef("give either names or -f, not both")
	}
	manifests, err := a.findFiles(files)
	if err != nil {
		return nil, err
	}
	var namespace string
	if flag := cmd.Flag("namespace"); flag.Changed {
		namespace = flag.Value.String()
	}
	refs, err := a.policyRefs(manifests, namespace)
	if err != nil {
		return nil, err
	}
	if len(refs) == 0 {
		return nil, usagef("%s: names no policy", strings.Join(files, ", "))
	}
	return refs, nil
}
