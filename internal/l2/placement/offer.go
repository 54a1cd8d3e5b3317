package placement

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/rowvisits"
	"github.com/varve-net/varve/internal/kit/fitness"
)

// offer has the nodes that some policies give to their addresses.
type offer struct {
	survey    *Survey
	policies  []*fsm.VIPConfig
	group     *fitness.Group
	addresses int     // how many have it
	plain     *choice // for all plain addresses
}

// choice has the candidates for an address, or why there is none.
type choice struct {
	candidates []Candidate
	lack       string
}

func newOffer(s *Survey, policies []*fsm.VIPConfig) *offer {
	return &offer{survey: s, policies: policies, group: fitness.NewGroup(s.view, func(n *fsm.Node) bool {
		return slices.ContainsFunc(policies, func(p *fsm.VIPConfig) bool { return fsm.SelectsNode(p.Set.L2Policy.NodeSelector, n) })
	})}
}

// unlinked says why a node has none of the policies' interfaces, or returns "".
func (o *offer) unlinked(n *fsm.Node) (why string) {
	problems := o.survey.unable[n.Name]
	for _, p := range o.policies {
		if len(problems) == 0 || !fsm.SelectsNode(p.Set.L2Policy.NodeSelector, n) {
			continue
		}
		if problems[p.Set.Ref.Name] == "" {
			return ""
		}
		why = cmp.Or(why, problems[p.Set.Ref.Name])
	}
	return why
}

func (o *offer) judge(at fitness.Address, n *fsm.Node) Candidate {
	v := at.Evaluate(n)
	if why := o.unlinked(n); why != "" {
		v = v.Add(fitness.Unable, "cannot announce: %s", why)
	}
	return Candidate{n.Name, v, n.Name == o.survey.onlyVoter}
}

func (o *offer) choose(at fitness.Address) *choice {
	var c choice
	nodes := at.Among(o.group)
	rowvisits.Add(len(nodes))
	for _, n := range nodes {
		if x := o.judge(at, n); x.Flaws < fitness.Unable {
			c.candidates = append(c.candidates, x)
		}
	}
	if len(o.group.Nodes) == 0 {
		c.lack = fmt.Sprintf("the nodeSelector of L2 policy %.300s selects no node", names(o.policies))
	} else if len(c.candidates) == 0 {
		c.lack = "no selected node can serve it: " + o.example(at, nodes).Reason()
	}
	return &c
}

// example returns the most telling verdict where all nodes are unable. Those with backends come first. A dead node has none.
func (o *offer) example(at fitness.Address, hosts []*fsm.Node) Candidate {
	if len(hosts) > 0 {
		return o.judge(at, hosts[0])
	}
	for found := range o.survey.view.Conditions() {
		if n := o.group.Node(found.Node); n != nil && found.Dead {
			return o.judge(at, n)
		}
	}
	return o.judge(at, o.group.Nodes[0])
}

// rechoose returns o.plain after some nodes have changed; nil if it must be made anew.
func (o *offer) rechoose(changed []string) *choice {
	if len(changed) == 0 {
		return o.plain
	}
	all := slices.Clone(o.plain.candidates)
	for _, name := range changed {
		i, had := searchCandidate(all, name)
		if had {
			all = slices.Delete(all, i, i+1)
		}
		if n := o.group.Node(name); n != nil {
			if x := o.judge(fitness.Anywhere(o.survey.view), n); x.Flaws < fitness.Unable {
				all = slices.Insert(all, i, x)
			}
		}
	}
	if len(all) == 0 {
		return nil
	}
	return &choice{candidates: all}
}

// fill sets the candidates of an address, and the reasons.
func (o *offer) fill(a *Address) {
	view := o.survey.view
	at, c := fitness.At(view, a.Addr), o.plain
	if !at.Plain(o.group) {
		c = o.choose(at)
	} else if c == nil {
		c = o.choose(at)
		o.plain = c
	}
	a.Candidates, a.Lack, a.Dropped = c.candidates, c.lack, ""
	if _, offered := findCandidate(a.Candidates, a.Node); offered || a.Node == "" {
		return
	}
	switch n, ok := view.Node(a.Node); {
	case !ok:
		a.Dropped = "node " + a.Node + " was removed"
	case n.Left || o.group.Node(n.Name) != nil:
		a.Dropped = o.judge(at, n).Reason()
	default:
		a.Dropped = "no L2 policy selects node " + a.Node + " for it"
	}
}
