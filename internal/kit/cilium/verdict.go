package cilium

import (
	"slices"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/verdict"
)

// Observed returns the installation that a recorder's log describes.
func Observed(view fsm.View, profile *recorded.CNIProfile) *Cluster {
	c := &Cluster{CNIProfile: profile, View: view}
	for e := range view.Endpoints() {
		if e.IPv4.IsValid() && e.IPv6.IsValid() {
			c.DualStack = true
			break
		}
	}
	return c
}

// Objection is a difference by which Cilium may give a connection the other verdict.
type Objection struct {
	Difference
	Policy policy.Ref // the zero value if no single policy has it
}

// Object returns nil if Cilium gives varve's verdict to a packet. The destination must not be a Service.
func (c *Cluster) Object(q verdict.Question) (*Objection, error) {
	own, err := verdict.Ask(c.View, verdict.Projected(c.View), q)
	if err != nil {
		return nil, err
	}
	if isExempt(own) {
		return &Objection{Difference: OpenOnNodes}, nil
	}
	policies := c.policiesFor(q)
	if own.Allowed() && slices.ContainsFunc(policies, SelectsNodes) {
		isLost, err := c.losesTunnel(q)
		if isLost {
			return &Objection{Difference: OpenOnNodes}, err
		}
	}
	for _, d := range append(Differences(), uncorrected) {
		if d.isRecorded {
			continue
		}
		read, changed := d.Read(c, policies)
		if changed == nil {
			continue
		}
		policies = read
		isAllowed, err := c.allows(q, policies)
		if err != nil || isAllowed != own.Allowed() {
			return &Objection{d, changed[0].Ref}, err
		}
	}
	return nil, nil //nolint:nilnil // there is none
}

// ObjectIfForwarded returns nil if the verdict for a client outside stays when another node forwards its connection.
func (c *Cluster) ObjectIfForwarded(q verdict.Question) (o *Objection, _ error) {
	tables := verdict.Remembered(verdict.Projected(c.View))
	own, err := verdict.Ask(c.View, tables, q)
	if err != nil {
		return nil, err
	}
	if own.Allowed() {
		isLost, err := c.losesAnyTunnel(q)
		if isLost {
			return &Objection{Difference: OpenOnNodes}, err
		}
	}
	q.From = c.ForwardedClient()
	forwarded, err := verdict.Ask(c.View, tables, q)
	if err == nil && forwarded.Allowed() != own.Allowed() {
		o = &Objection{Difference: NodePort}
	}
	return o, err
}

// Objections returns the differences that concern a policy of the log, each with the first such policy.
func (c *Cluster) Objections() (all []Objection) {
	var policies []*policy.Policy
	for p := range c.View.Policies() {
		policies = append(policies, AsWritten(p.Policy))
	}
	for _, d := range Differences() {
		if d.isRecorded {
			continue
		}
		if _, changed := d.Read(c, policies); changed != nil {
			all = append(all, Objection{d, changed[0].Ref})
		}
	}
	nodes := c.TypicalNodes()
	mayDiffer := func(n *fsm.Node) bool {
		exempt, err := c.Exempt(n, nodes)
		return exempt != nil || err != nil
	}
	if slices.ContainsFunc(nodes, mayDiffer) {
		all = append(all, Objection{Difference: OpenOnNodes})
	}
	return all
}

// uncorrected is the difference of a log that lacks [fsm.CorrectionClusterAPIServer], which [Cluster.allows] adds.
var uncorrected = Difference{
	Name: "cluster-api-server", Effect: "counts an API server outside the nodes to the entity cluster",
	read: func(c *Cluster, p *policy.Policy) *policy.Policy {
		if c.View.Corrected(fsm.CorrectionClusterAPIServer) || !p.DependsOnAPIServer() {
			return p
		}
		return withSpecs(p, p.Specs)
	},
}

// policiesFor returns the policies that may select an end of a connection, and the CIDR groups.
func (c *Cluster) policiesFor(q verdict.Question) (all []*policy.Policy) {
	var subjects []policy.Labels
	for _, end := range []verdict.Party{q.From, q.To} {
		if end.Endpoint == nil {
			continue
		}
		if identity, ok := c.View.Identity(end.Endpoint.Identity); ok {
			subjects = append(subjects, identity.Labels)
		}
	}
	applies := func(spec policy.Spec) bool { return spec.Nodes || slices.ContainsFunc(subjects, spec.Selects) }
	for p := range c.View.Policies() {
		if p.CIDRGroup != nil || slices.ContainsFunc(p.Specs, applies) {
			all = append(all, AsWritten(p.Policy))
		}
	}
	return all
}

// allows returns the verdict under some policies alone.
func (c *Cluster) allows(q verdict.Question, policies []*policy.Policy) (bool, error) {
	var ends []fsm.EndpointRef
	for _, end := range []verdict.Party{q.From, q.To} {
		if end.Endpoint != nil {
			ends = append(ends, end.Endpoint.Ref)
		}
	}
	state := c.View.Excerpt(ends, func(policy.Ref) bool { return false })
	state.SimulateCorrection(fsm.CorrectionClusterAPIServer)
	for _, isGroup := range []bool{true, false} { // a policy gets the ranges that the groups have at that time
		for _, p := range policies {
			if (p.CIDRGroup != nil) == isGroup {
				state.SimulatePolicy(p)
			}
		}
	}
	view := state.View()
	a, err := verdict.Ask(view, verdict.Projected(view), q)
	return err == nil && a.Allowed(), err
}
