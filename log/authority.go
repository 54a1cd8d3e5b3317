package log

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/varve-net/varve/internal/x/phrase"
	"github.com/varve-net/varve/log/eventpb"
)

// Authorize decides by (role, kind, origin) whether an event may be appended:
//
//   - an admin appends policies, namespaces, settings and credentials. Only a node may
//     report itself and its endpoints, but an admin may say that a node has left;
//   - a node appends facts about itself and asks for more ranges, nothing else;
//   - a restorer restores objects of an earlier state, nothing else;
//   - admins and nodes open sessions and write notes;
//   - a delegate opens sessions, and appends the policies and notes of its scope, also as an apply;
//   - a reader, or an unknown role, appends nothing.
//
// The server that authenticated the client has set actor and origin. An event that
// updates or deletes an endpoint does not name the endpoint's node: only the state knows
// it, so package fsm checks it. The error is ErrForbidden, or one of KindOf.
func Authorize(e *eventpb.Event) error {
	k, err := KindOf(e)
	if err != nil {
		return err
	}
	info := k.info()
	role := e.GetActor().GetRole()
	if role == eventpb.Role_ROLE_DELEGATE {
		return authorizeDelegate(e, k)
	}
	if e.GetActor().GetScope() != nil {
		return fmt.Errorf("%w: %s: %s has no scope, only a delegate has", ErrForbidden, info.name, roleName(role))
	}
	if info.role == anyRole {
		if role != eventpb.Role_ROLE_ADMIN && role != eventpb.Role_ROLE_NODE {
			return fmt.Errorf("%w: %s may not append %s, only admin and node may", ErrForbidden, roleName(role), info.name)
		}
	} else if role != info.role {
		return fmt.Errorf("%w: %s may not append %s, only %s may", ErrForbidden, roleName(role), info.name, roleName(info.role))
	}
	if role != eventpb.Role_ROLE_NODE {
		return nil
	}
	node := e.GetOrigin().GetNode()
	if node == "" {
		return fmt.Errorf("%w: %s: origin.node is empty; it must name the node that appends the event", ErrForbidden, info.name)
	}
	if info.owner == nil {
		return nil
	}
	if owner := info.owner(e); owner != node {
		return fmt.Errorf("%w: %s: node %.80q may not append a fact about node %.80q", ErrForbidden, info.name, node, owner)
	}
	return nil
}

// authorizeDelegate is the one place that compares an event with a scope (ADR 100). A policy of a namespace selects only
// endpoints of that namespace: policy.Compile refuses any other.
func authorizeDelegate(e *eventpb.Event, k Kind) error {
	scope, what := e.GetActor().GetScope(), k.String()
	switch k {
	case KindSessionOpened:
		return nil
	case KindNote:
		stream := e.GetNote().GetStream()
		// People and programs could take a stream with ".." for one outside the scope.
		if !strings.Contains(stream+"/", "/../") && slices.ContainsFunc(scope.GetStreams(), func(s string) bool { return strings.HasPrefix(stream+"/", s+"/") }) {
			return nil
		}
		what = fmt.Sprintf("a note to %.300q", stream)
	case KindPolicySet, KindPolicyDeleted:
		return authorizePolicy(scope, what, cmp.Or(e.GetPolicySet().GetRef(), e.GetPolicyDeleted().GetRef()), e.GetPolicySet())
	case KindSnapshotStaged:
		if part := e.GetSnapshotStaged(); part.GetSet() != "" && len(part.Namespaces)+len(part.Policies) == 0 {
			return authorizeObjects(scope, part.Objects)
		}
	case KindObjectsRestored:
		if r := e.GetObjectsRestored(); r.GetApplied() != nil {
			return authorizeObjects(scope, r.Objects)
		}
	}
	return outOfScope(scope, what)
}

// authorizeObjects checks the objects of an apply.
func authorizeObjects(scope *eventpb.Scope, objects []*eventpb.Object) error {
	for _, o := range objects {
		ref := o.GetPolicy().GetRef()
		if o.GetValue() == nil {
			ref = namespacedPolicyOf(o.GetStream())
		}
		if ref == nil || o.Kind != "policy" {
			return outOfScope(scope, fmt.Sprintf("a change of %.300q", o.GetStream()))
		}
		if err := authorizePolicy(scope, "a change", ref, o.GetPolicy()); err != nil {
			return err
		}
		if stream, _ := StreamOf(&eventpb.Event{Payload: &eventpb.Event_PolicyDeleted{PolicyDeleted: &eventpb.PolicyDeleted{Ref: ref}}}); stream != o.Stream {
			return outOfScope(scope, fmt.Sprintf("a change of %.300q", o.Stream))
		}
	}
	return nil
}

// namespacedPolicyOf returns the policy of a stream, or nil unless it is one of a namespace.
func namespacedPolicyOf(stream string) *eventpb.PolicyRef {
	kinds := map[string]eventpb.PolicyKind{"np": eventpb.PolicyKind_NETWORK_POLICY, "cnp": eventpb.PolicyKind_CILIUM_NETWORK_POLICY}
	parts := strings.Split(stream, "/")
	if len(parts) != 4 || parts[0] != "policy" {
		return nil
	}
	return &eventpb.PolicyRef{Kind: kinds[parts[1]], Namespace: parts[2], Name: parts[3]}
}

// authorizePolicy checks the change of one policy. set is nil if it is deleted.
func authorizePolicy(scope *eventpb.Scope, what string, ref *eventpb.PolicyRef, set *eventpb.PolicySet) error {
	switch kind := ref.GetKind(); {
	case kind != eventpb.PolicyKind_NETWORK_POLICY && kind != eventpb.PolicyKind_CILIUM_NETWORK_POLICY:
		what += fmt.Sprintf(" for %.300q, which is cluster-wide", ref.GetName())
	case !slices.Contains(scope.GetNamespaces(), ref.GetNamespace()):
		what += fmt.Sprintf(" for %.300q in the namespace %.80q", ref.GetName(), ref.GetNamespace())
		if ref.GetNamespace() == "default" {
			what += " (that of a manifest without metadata.namespace)"
		}
	case set.GetUid() != "":
		return fmt.Errorf("%w: policy_set.uid: marks a copy of an object of Kubernetes; leave it out", ErrForbidden)
	default:
		return nil
	}
	return outOfScope(scope, what)
}

func outOfScope(scope *eventpb.Scope, what string) error {
	return fmt.Errorf("%w: this certificate may not append %s; it may change only %s; ask an admin to make the change, or for another certificate",
		ErrForbidden, what, phrase.Scope(scope.GetNamespaces(), scope.GetStreams()))
}

func roleName(r eventpb.Role) string {
	switch r {
	case eventpb.Role_ROLE_ADMIN:
		return "admin"
	case eventpb.Role_ROLE_NODE:
		return "node"
	case eventpb.Role_ROLE_READER:
		return "reader"
	case eventpb.Role_ROLE_RESTORER:
		return "restorer"
	case eventpb.Role_ROLE_FOLLOWER:
		return "another cluster"
	case eventpb.Role_ROLE_UNSPECIFIED:
		return "an actor without role"
	default:
		return fmt.Sprintf("role %d", int32(r))
	}
}
