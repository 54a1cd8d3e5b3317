package verdict

import (
	"cmp"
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
	if err != nil || (q.From.Identity == 0) == (q.To.Identity == 0) {
		return whole, err
	}
	var shown *Answer
	var pass, fail []string
	for _, m := range membersOf(view, q, whole) {
		a, err := reach(q.with(m.Party))
		switch {
		case errors.Is(err, ErrFamily):
			continue
		case err != nil:
			return nil, err
		case a.Allowed():
			pass = append(pass, m.name)
		default:
			fail = append(fail, m.name)
		}
		if shown == nil || (a.Allowed() && !shown.Allowed()) {
			shown = a
		}
	}
	if shown == nil || shown.Allowed() == whole.Allowed() {
		shown = whole
	}
	shown.speakOf(q)
	if len(pass) > 0 && len(fail) > 0 {
		shown.assume(finding.Gap{Kind: finding.MembersDiffer, Subject: q.reserved().String(), Detail: whichPass(pass, fail)})
	}
	return shown, nil
}

// reserved returns the end that is a reserved identity.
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
		} else {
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
	pod := cmp.Or(a.From.Endpoint, a.To.Endpoint)
	switch q.reserved().Identity {
	case abi.IdentityWorld, abi.IdentityWorldIPv4, abi.IdentityWorldIPv6:
		return worldMembers(view, q, a)
	case abi.IdentityKubeAPIServer:
		for _, addr := range view.APIServerAddresses() {
			all = append(all, member{partyAt(view, addr), addr.String()})
		}
	case abi.IdentityHost, abi.IdentityRemoteNode:
		for n := range view.Nodes() {
			if pod == nil || a.Service != nil || n.Left {
				continue
			}
			if isOwn := n.Name == pod.Node; isOwn == (q.reserved().Identity == abi.IdentityHost) && len(n.Addresses) > 0 {
				all = append(all, member{Party{Node: n}, nodePrefix + n.Name})
			}
		}
	}
	return all
}
