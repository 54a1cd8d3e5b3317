package verdict

import (
	"errors"
	"fmt"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/x/phrase"
	"github.com/varve-net/varve/verdict/finding"
)

// A reserved identity, such as world, stands for many addresses or nodes, and rules can tell them apart.

// member is a part of such a set that all rules treat alike.
type member struct {
	Party
	name string
}

// ReachAll is like [Reach], but its answer is true for each member of a reserved identity. If the members differ, it is the
// answer for one that passes, with a gap that says which do. reach is Reach for the View.
func ReachAll(view fsm.View, q Question, reach func(Question) (*Answer, error)) (*Answer, error) {
	whole, err := reach(q)
	if err != nil || q.reserved().Identity == 0 {
		return whole, err
	}
	var shown *Answer
	var pass, fail []string
	var otherFamily error
	for _, m := range membersOf(view, q, whole) {
		a, err := ReachAll(view, q.with(m.Party), reach) // the other end may be a set too
		switch {
		case errors.Is(err, ErrFamily):
			otherFamily = err
			continue
		case err != nil:
			return nil, err
		case a.Result == ResultSomeMembers:
			pass, fail = append(pass, "a part from "+m.name), append(fail, "a part from "+m.name)
		case a.Allowed():
			pass = append(pass, m.name)
		default:
			fail = append(fail, m.name)
		}
		if shown == nil || (a.Allowed() && !shown.Allowed()) {
			shown = a
		}
	}
	if shown == nil && otherFamily != nil {
		return nil, otherFamily
	}
	if shown == nil || (shown.Allowed() == whole.Allowed() && shown.Service == nil) {
		shown = whole
	}
	if len(pass) == 0 && whole.Egress.ByName && whole.Ingress.Allowed {
		pass = append(pass, "the addresses of the DNS names that its rules allow")
	}
	shown.speakOf(q)
	if len(pass) > 0 && len(fail) > 0 {
		shown.Result = ResultSomeMembers
		shown.assume(finding.Gap{Kind: finding.MembersDiffer, Subject: q.reserved().String(), Detail: whichPass(pass, fail)})
	}
	return shown, nil
}

// reserved returns the first end that is a reserved identity, if one is.
func (q Question) reserved() Party {
	if q.From.Identity != 0 {
		return q.From
	}
	return q.To
}

// with returns the question for one member of its reserved identity.
func (q Question) with(p Party) Question {
	if q.From.Identity != 0 {
		q.From = p
	} else {
		q.To = p
	}
	return q
}

// speakOf puts the reserved identity of a question in the place of its member.
func (a *Answer) speakOf(q Question) {
	for _, b := range append([]*Answer{a}, Backends(a)...) {
		if q.From.Identity != 0 {
			b.From = q.From
		} else if a.Service == nil && !a.HostPort.IsValid() { // else it is a backend
			b.To = q.To
		}
	}
}

// whichPass lists the members that pass, and those that fail.
func whichPass(pass, fail []string) string {
	const listed = 8
	return fmt.Sprintf("allowed for %s; denied for %s", phrase.List(pass, listed), phrase.List(fail, listed))
}

// membersOf returns the members of a question's reserved identity; none if the log cannot tell them apart. a is its answer.
func membersOf(view fsm.View, q Question, a *Answer) (all []member) {
	switch q.reserved().Identity {
	case abi.IdentityWorld, abi.IdentityWorldIPv4, abi.IdentityWorldIPv6:
		return worldMembers(view, q, a)
	case abi.IdentityKubeAPIServer:
		for _, addr := range view.APIServerAddresses() {
			all = append(all, member{partyAt(view, addr), addr.String()})
		}
	case abi.IdentityHost, abi.IdentityRemoteNode:
		return nodeMembers(view, q)
	}
	return all
}

// nodeMembers returns the nodes that are the host, or the remote nodes, for the other end. For an end on no node, each one is both.
func nodeMembers(view fsm.View, q Question) (all []member) {
	other := q.From
	if other.Identity != 0 {
		other = q.To
	}
	if other.IsService() || other.Name != "" { // the answer has the rules for each node
		return nil
	}
	var own *fsm.Node
	if other.Identity == 0 {
		own = resolver{view: view}.clientOf(other).node
	}
	for n := range view.Nodes() {
		isMember := own == nil || (n.Name == own.Name) == (q.reserved().Identity == abi.IdentityHost)
		if isMember && !n.Left && len(n.Addresses) > 0 {
			all = append(all, member{Party{Node: n}, nodePrefix + n.Name})
		}
	}
	return all
}
