// Package policyref reads and writes the names of policies on the command line.
package policyref

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"connectrpc.com/connect"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/cli/calls"
	"github.com/varve-net/varve/internal/kit/cli/cmdline"
	"github.com/varve-net/varve/internal/kit/cli/connection"
	"github.com/varve-net/varve/internal/kit/cli/exit"
	"github.com/varve-net/varve/internal/x/phrase"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// Help explains how to name policies on the command line.
const Help = `
Write a policy as KIND/NAMESPACE/NAME, or as KIND/NAME if it is cluster-wide. KIND is
np, cnp, ccnp, ccg, clnp, anp, banp or the full name; leave it out if only one policy has
the name. NAME alone means a policy in the namespace of -n, or a cluster-wide one.`

// refOf converts the reference in an agent's message. It does not check it.
func refOf(pb *eventpb.PolicyRef) policy.Ref {
	return policy.Ref{Kind: pb.GetKind(), Namespace: pb.GetNamespace(), Name: pb.GetName()}
}

// splitPolicyArg parses a policy's name. The kind is zero if the name has none.
func splitPolicyArg(cmd *cobra.Command, arg string) (ref policy.Ref, bare bool, err error) {
	ns := cmd.Flags().Lookup("namespace").Value.String()
	parts := strings.Split(arg, "/")
	for _, p := range parts {
		if p == "" {
			return ref, false, exit.Usagef("policy %q: has an empty part; write KIND/NAMESPACE/NAME", arg)
		}
	}
	switch len(parts) {
	case 1:
		return policy.Ref{Namespace: ns, Name: parts[0]}, true, nil
	case 2:
		kind, kindErr := policy.ParseKind(parts[0])
		isKind := kindErr == nil
		switch {
		case !isKind:
			return policy.Ref{Namespace: parts[0], Name: parts[1]}, false, nil
		case policy.KindNamespaced(kind):
			return policy.Ref{Kind: kind, Namespace: ns, Name: parts[1]}, false, nil
		default:
			return policy.Ref{Kind: kind, Name: parts[1]}, false, nil
		}
	case 3:
		kind, err := policy.ParseKind(parts[0])
		if err != nil {
			return ref, false, &exit.Error{Code: exit.Usage, Err: err}
		}
		if !policy.KindNamespaced(kind) {
			return ref, false, exit.Usagef("policy %q: a %s has no namespace; write %s/%s", arg, policy.KindName(kind), parts[0], parts[2])
		}
		return policy.Ref{Kind: kind, Namespace: parts[1], Name: parts[2]}, false, nil
	default:
		return ref, false, exit.Usagef("policy %q: write KIND/NAMESPACE/NAME", arg)
	}
}

// Find returns the policies that the arguments name. If an argument has no kind, it asks the agent
// for the list of policies, at a moment of the past or now (""). If some do not exist, it returns the others
// with an cmdline.ErrNotFound. change says that the caller will change the policies.
func Find(
	ctx context.Context, conn *connection.Connection, cmd *cobra.Command, args []string, at string, change bool,
) ([]policy.Ref, error) {
	var refs []policy.Ref
	var all []*varvev1.Policy
	var absent []error
	asked := false
	for _, arg := range args {
		want, bare, err := splitPolicyArg(cmd, arg)
		if err != nil {
			return nil, err
		}
		namespace, _, _ := strings.Cut(arg, "/")
		if want.Kind != 0 && !policy.KindTiered(want.Kind) {
			refs = append(refs, want)
			continue
		}
		if !asked {
			c, err := conn.Dial(ctx)
			if err != nil {
				return nil, err
			}
			resp, err := c.Policies.List(ctx, calls.BeforeChangeIf(change, &varvev1.ListPoliciesRequest{At: at}))
			if connect.CodeOf(err) == connect.CodePermissionDenied {
				return nil, fmt.Errorf("policy %s: write KIND/NAMESPACE/NAME, since its kind cannot be looked up: %w", arg, err)
			}
			if err != nil {
				return nil, err
			}
			all, asked = resp.Msg.Policies, true
		}
		// A namespace may be called anp. Its policies keep the names that they had before there was such a kind.
		if slices.ContainsFunc(all, func(p *varvev1.Policy) bool { return p.Ref.GetNamespace() == namespace && p.Ref.GetName() == want.Name }) &&
			want.Kind != 0 {
			want = policy.Ref{Namespace: namespace, Name: want.Name}
		}
		if want.Kind != 0 {
			refs = append(refs, want)
			continue
		}
		var found []policy.Ref
		var names []string
		for _, p := range all {
			r := refOf(p.Ref)
			clusterWide := bare && !policy.KindNamespaced(r.Kind)
			if r.Name == want.Name && (r.Namespace == want.Namespace || clusterWide) {
				found, names = append(found, r), append(names, r.String())
			}
		}
		switch len(found) {
		case 0:
			then := ""
			if at != "" {
				then = " at " + at
			}
			hint := phrase.Hint(want.Namespace+"/"+want.Name,
				phrase.Names(slices.Values(all), func(p *varvev1.Policy) string { return Arg(p.Ref) }))
			absent = append(absent, exit.Nof("policy %s %w%s; `varve policy list` shows what does%s", arg, cmdline.ErrNotFound, then, hint))
		case 1:
			refs = append(refs, found[0])
		default:
			return nil, exit.Usagef("policy %s: several policies have this name; add the kind: %s", arg, strings.Join(names, ", "))
		}
	}
	return refs, errors.Join(absent...)
}

// FindForRequest is [Find] for a deletion with a request id. If no policy has the name, it returns a CiliumNetworkPolicy: the
// log then records the id with a refusal, and a retry deletes no policy that has come since.
func FindForRequest(conn *connection.Connection, cmd *cobra.Command, c *api.Client, arg, requestID string) ([]policy.Ref, error) {
	refs, err := deletedBefore(cmd, c, arg, requestID)
	if err != nil || len(refs) > 0 {
		return refs, err
	}
	refs, err = Find(cmd.Context(), conn, cmd, []string{arg}, "", true)
	if !errors.Is(err, cmdline.ErrNotFound) {
		return refs, err
	}
	missing, _, err := splitPolicyArg(cmd, arg)
	missing.Kind = policy.KindCiliumNetworkPolicy
	return []policy.Ref{missing}, err
}

// deletedBefore returns the policy that a request has deleted under a name without a kind, or none. The list of policies
// no longer has it, but a retry must repeat the first request.
func deletedBefore(cmd *cobra.Command, c *api.Client, arg, requestID string) (found []policy.Ref, err error) {
	want, bare, err := splitPolicyArg(cmd, arg)
	if err != nil || want.Kind != 0 {
		return nil, err
	}
	filter := &varvev1.Filter{Kinds: []string{log.KindPolicyDeleted.String()}}
	for number := range eventpb.PolicyKind_name {
		switch kind := policy.Kind(number); {
		case policy.KindNamespaced(kind):
			filter.StreamPrefixes = append(filter.StreamPrefixes, policy.Ref{Kind: kind, Namespace: want.Namespace, Name: want.Name}.Stream())
		case bare && kind != 0:
			filter.StreamPrefixes = append(filter.StreamPrefixes, policy.Ref{Kind: kind, Name: want.Name}.Stream())
		}
	}
	records, err := c.Log.Read(cmd.Context(), calls.BeforeChange(&varvev1.ReadRequest{Filter: filter}))
	if err != nil {
		return nil, err
	}
	defer records.Close()
	for records.Receive() {
		if e := records.Msg().Event; e.GetRequestId() == requestID {
			found = []policy.Ref{refOf(e.GetPolicyDeleted().GetRef())}
		}
	}
	return found, records.Err()
}

// Arg returns the full name of a policy, as commands accept it.
func Arg(pb *eventpb.PolicyRef) string { return refOf(pb).String() }
