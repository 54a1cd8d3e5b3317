package advice

import (
	"errors"
	"fmt"

	"google.golang.org/protobuf/proto"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/policy/advise"
)

// This file converts errors and warnings of policy.Parse and package advise to the API's messages.
// Agents use it, and commands that check manifests without an agent.

// WarningMessages converts warnings of policy.Parse.
func WarningMessages(ws []policy.Warning) []*varvev1.PolicyWarning {
	var out []*varvev1.PolicyWarning
	for _, w := range ws {
		out = append(out, &varvev1.PolicyWarning{
			Source: w.Source, Line: uint32(w.Line), Document: uint32(w.Document), Path: w.Path, Problem: w.Text, Remedy: w.Remedy,
		})
	}
	return out
}

// AdviceMessages converts warnings of package advise about a manifest.
func AdviceMessages(source string, ws []advise.Warning) []*varvev1.PolicyWarning {
	var out []*varvev1.PolicyWarning
	for _, w := range ws {
		out = append(out, &varvev1.PolicyWarning{Source: source, Path: w.Ref.String() + " " + w.Path, Problem: w.Problem, Remedy: w.Remedy})
	}
	return out
}

// TooLarge returns an error for each policy that does not fit into an event. An event has a policy twice: as its
// manifest, and as rules. A policy with many rules fits if these alone do.
func TooLarge(source string, policies []*policy.Policy) []*varvev1.PolicyError {
	var out []*varvev1.PolicyError
	for _, p := range policies {
		if size := proto.Size(policy.StoredPolicy(p.Set)); size > log.MaxEventBytes {
			out = append(out, &varvev1.PolicyError{
				Source: source, Path: p.Ref.String(), Remedy: "split the policy",
				Problem: fmt.Sprintf("too large: %d bytes as an event, at most %d are allowed", size, log.MaxEventBytes),
			})
		}
	}
	return out
}

// ErrorMessages returns the errors in single fields from an error of policy.Parse, or nil if it is another kind of
// error.
func ErrorMessages(err error) []*varvev1.PolicyError {
	var out []*varvev1.PolicyError
	for _, fe := range policy.FieldErrors(err) {
		out = append(out, &varvev1.PolicyError{
			Source: fe.Source, Line: uint32(fe.Line), Document: uint32(fe.Document), Path: fe.Path,
			Problem: fe.Problem, Remedy: fe.Remedy, Unsupported: errors.Is(fe, policy.ErrUnsupported),
		})
	}
	return out
}
