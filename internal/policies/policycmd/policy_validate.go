package policycmd

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"connectrpc.com/connect"
	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/gitops"
	"github.com/varve-net/varve/internal/kit/api/advice"
	"github.com/varve-net/varve/internal/kit/cli/connection"
	"github.com/varve-net/varve/internal/kit/cli/exit"
	"github.com/varve-net/varve/internal/kit/cli/fileargs"
	"github.com/varve-net/varve/internal/kit/cli/output"
	"github.com/varve-net/varve/internal/kit/cli/policyref"
	"github.com/varve-net/varve/internal/kit/cli/report"
	"github.com/varve-net/varve/internal/x/input"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/policy/advise"
	"github.com/varve-net/varve/verdict/finding"
)

func policyValidate(conn *connection.Connection, out *output.Printer) *cobra.Command {
	var files []string
	var cluster string
	var without bool
	cmd := &cobra.Command{
		Use:   "validate FILE...",
		Short: "Check manifests without applying them",
		Long: `
Check manifests without applying them: files, directories, or - for standard input.
Every problem is printed as FILE:LINE: PATH: PROBLEM; REMEDY, and the exit code is 1 if
there is one. Probable mistakes are warnings, such as policies of one tier and priority
that contradict each other. If an agent answers, it also warns of selectors that match
nothing now, and of rules without effect because a deny rule covers them. --offline asks
no agent.`,
		Example: "  varve policy validate web.yaml\n  varve policy validate policies/ -o json\n  varve policy validate --offline policies/",
		RunE: func(cmd *cobra.Command, args []string) error {
			manifests, err := gitops.FindManifests(out, cmd, append(files, args...), input.Policy)
			if err != nil {
				return err
			}
			var resp *varvev1.ValidatePolicyResponse
			if !without && !cmd.Flags().Changed("cluster-name") {
				resp, err = validateOnAgent(cmd.Context(), conn, manifests)
				if err != nil {
					return err
				}
			}
			if resp == nil {
				resp, err = validateOffline(manifests, cluster)
				if err != nil {
					return err
				}
			}
			addTies(resp, manifests, cluster)
			if err := out.Print(resp, func() { showValidated(out, resp) }); err != nil {
				return err
			}
			if !without && resp.Revision == 0 && len(resp.Valid) > 0 {
				fmt.Fprintln(out.Stderr, out.Colors.Dim.Sprint("not compared with the existing policies, since no agent was asked"))
			}
			return report.Exit(finding.Report{Broken: len(resp.Errors) > 0})
		},
	}
	cmd.Flags().StringArrayVarP(&files, "filename", "f", nil, "manifest: a file, a directory, or - for standard input; repeatable")
	cmd.Flags().StringVar(&cluster, "cluster-name", "default", "name of the local cluster, for selectors that name one")
	cmd.Flags().BoolVar(&without, "offline", false, "do not ask the agent")
	_ = cmd.MarkFlagFilename("filename", "yaml", "yml", "json")
	return gitops.WithTree(out.WithFlag(cmd))
}

// validateOnAgent lets the agent check the manifests. It returns nil if no agent answers.
func validateOnAgent(ctx context.Context, conn *connection.Connection, manifests []input.File) (*varvev1.ValidatePolicyResponse, error) {
	c, err := conn.Dial(ctx)
	if err != nil {
		return nil, err
	}
	all, err := validateEach(manifests, func(m input.File) (*varvev1.ValidatePolicyResponse, error) {
		resp, err := c.Policies.Validate(ctx, connect.NewRequest(&varvev1.ValidatePolicyRequest{Manifest: string(m.Text), Source: m.Name}))
		if err != nil {
			return nil, applyError(m, err)
		}
		return resp.Msg, nil
	})
	if connect.CodeOf(err) == connect.CodeUnavailable {
		return nil, nil
	}
	return all, err
}

// addTies adds the warnings about equal priorities among the manifests. An agent sees only one of them at a time.
func addTies(resp *varvev1.ValidatePolicyResponse, manifests []input.File, cluster string) {
	if !slices.ContainsFunc(resp.Valid, func(ref *eventpb.PolicyRef) bool { return policy.KindTiered(ref.GetKind()) }) {
		return
	}
	var earlier []*policy.Policy
	for _, m := range manifests {
		policies, _, _ := policy.Parse(m.Name, m.Text, policy.Options{Cluster: cluster}) // resp has its problems
		for _, w := range advice.AdviceMessages(m.Name, advise.Ties(policies, earlier)) {
			if !slices.ContainsFunc(resp.Warnings, func(have *varvev1.PolicyWarning) bool { return proto.Equal(have, w) }) {
				resp.Warnings = append(resp.Warnings, w)
			}
		}
		earlier = append(earlier, policies...)
	}
}

// noPolicy is the problem of an empty manifest.
const noPolicy = "has no policy"

// validateEach sums up what check says about each manifest that could be read.
func validateEach(
	manifests []input.File, check func(m input.File) (*varvev1.ValidatePolicyResponse, error),
) (*varvev1.ValidatePolicyResponse, error) {
	all, seen := &varvev1.ValidatePolicyResponse{}, fileargs.Sources{}
	for _, m := range manifests {
		if e := m.Err; e != nil {
			all.Errors = append(all.Errors, &varvev1.PolicyError{
				Source:  e.Source,
				Line:    uint32(e.Line),
				Path:    e.Path,
				Problem: e.Problem,
				Remedy:  e.Remedy,
			})
			continue
		}
		resp, err := check(m)
		if err != nil {
			return nil, err
		}
		all.Valid = append(all.Valid, resp.Valid...)
		all.Errors = append(all.Errors, resp.Errors...)
		all.Warnings = append(all.Warnings, resp.Warnings...)
		if len(resp.Valid)+len(resp.Errors) == 0 {
			all.Errors = append(all.Errors, &varvev1.PolicyError{Source: m.Name, Problem: noPolicy})
		}
		for _, ref := range resp.Valid {
			if w := seen.Add(policyref.Arg(ref), m.Name); w != nil {
				all.Warnings = append(all.Warnings, w)
			}
		}
		all.Revision = max(all.Revision, resp.Revision)
	}
	return all, nil
}

func validateOffline(manifests []input.File, cluster string) (*varvev1.ValidatePolicyResponse, error) {
	return validateEach(manifests, func(m input.File) (*varvev1.ValidatePolicyResponse, error) {
		policies, warnings, err := policy.Parse(m.Name, m.Text, policy.Options{Cluster: cluster})
		resp := &varvev1.ValidatePolicyResponse{
			Errors: append(advice.ErrorMessages(err), advice.TooLarge(m.Name, policies)...), Warnings: advice.WarningMessages(warnings),
		}
		if len(resp.Errors) > 0 {
			slices.SortStableFunc(resp.Errors, func(x, y *varvev1.PolicyError) int { return cmp.Compare(x.Line, y.Line) })
			return resp, nil
		}
		for _, p := range policies {
			resp.Valid = append(resp.Valid, p.Set.Ref)
		}
		return resp, err
	})
}

func showValidated(out *output.Printer, resp *varvev1.ValidatePolicyResponse) {
	for _, ref := range resp.Valid {
		fmt.Fprintf(out.Stdout, "policy %s is %s\n", policyref.Arg(ref), out.Colors.Good.Sprint("valid"))
	}
	for _, w := range resp.Warnings {
		warn(out, w)
	}
	for _, e := range resp.Errors {
		fmt.Fprintln(out.Stdout, exit.PolicyErrorLine(e))
	}
}
