package log

import (
	"fmt"

	"github.com/varve-net/varve/log/eventpb"
)

// Authorize decides by (role, kind, origin) whether an event may be appended:
//
//   - an admin appends policies, namespaces, settings and credentials. Only a node may
//     report itself and its endpoints, but an admin may say that a node has left;
//   - a node appends facts about itself and asks for more ranges, nothing else;
//   - a restorer restores all policies and namespaces of a snapshot, nothing else;
//   - admins and nodes open sessions and write notes;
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
