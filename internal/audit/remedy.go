package audit

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/internal/audit/trial"
	"github.com/varve-net/varve/internal/kit/peerref"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/policy/advise"
	"github.com/varve-net/varve/policy/suggest"
	"github.com/varve-net/varve/verdict"
	"github.com/varve-net/varve/verdict/finding"
)

// Allow has the narrowest policies that allow a denied connection.
type Allow struct {
	Manifest string
	Command  string // applies it
	Effect   *Effect
	// Kind is NetworkPolicy if that is enough, since a team may not be allowed to create other kinds.
	Kind string
}

// addRemedies says what else the undoing does, and adds the narrowest policies. It does so only for the present.
func (d *diagnoser) addRemedies(out *Diagnosis) {
	in := d.in
	if in == nil || !in.Present || d.err != nil {
		return
	}
	whole, err := in.Whole.Past.View(d.ctx, d.whole.Revision())
	d.err = err
	if err != nil {
		return
	}
	if len(d.undone) > 0 {
		out.Effect = d.effectOf(whole, func(state *trial.State) error { return d.undoIn(state, d.undone) })
	}
	if !in.question.Answer.Refused() {
		return
	}
	// A NetworkPolicy isolates all that it selects, which may be more than is isolated now.
	out.Allow = d.narrowest(whole, NetworkPolicy)
	isolatesMore := out.Allow != nil && (out.Allow.Effect == nil || out.Allow.Effect.Closes > 0)
	if (out.Allow == nil || isolatesMore) && !lacksCilium(whole) {
		out.Allow = cmp.Or(d.narrowest(whole, CiliumNetworkPolicy), out.Allow)
	}
	if b := d.untriedBackend(); b != nil && out.Allow != nil {
		out.Allow = nil
		out.add(aboutServer(finding.UntriedPort, b))
	}
}

// addSetting names the setting with which CIDRs match nodes, if that alone would allow the connection.
func (d *diagnoser) addSetting(out *Diagnosis) {
	if d.err != nil || d.now.PolicySettings().CIDRsMatchNodes ||
		slices.ContainsFunc(out.Causes, func(e Event) bool { return e.Kind == log.KindPolicyConfigured }) {
		return
	}
	state := trial.New(d.now)
	if d.works(state, d.q, d.keep) || state.MatchNodes() != nil || !d.works(state, d.q, d.keep) {
		return
	}
	out.add(finding.MatchNodes{Remedy: advise.NodeBlockRemedy})
}

// lacksCilium reports whether a recorder's cluster may not enforce a CiliumNetworkPolicy, since it has none.
func lacksCilium(view fsm.View) bool {
	if !recorded.Log(view) {
		return false
	}
	for p := range view.Policies() {
		if kind := p.Policy.Ref.Kind; kind == policy.KindCiliumNetworkPolicy || kind == policy.KindCiliumClusterwideNetworkPolicy {
			return false
		}
	}
	return true
}

// untriedBackend returns a denied backend that has never answered, if a change has sent a working connection there; else nil.
func (d *diagnoser) untriedBackend() *verdict.Answer {
	in := d.in
	if in.question.Answer.Service == nil || in.report.Worked.Count == 0 {
		return nil
	}
	for _, b := range in.question.Answer.Service.Backends {
		podOrChanged := b.To.Endpoint != nil || len(d.undone) > 0
		if !b.Allowed() && podOrChanged && in.seen.LastResult(b) != Answered {
			return b
		}
	}
	return nil
}

// effectOf returns what a change of the whole state does to other connections; nil if the log would refuse it.
func (d *diagnoser) effectOf(whole fsm.View, change func(*trial.State) error) *Effect {
	state := trial.New(whole)
	if change(state) != nil {
		return nil
	}
	after, _, err := state.Settled(d.keep.services, d.keep.endpoints)
	if err != nil {
		return nil
	}
	asked := []*verdict.Answer{d.in.question.Answer}
	if repaired, err := d.ask(after)(d.q); err == nil {
		asked = append(asked, repaired)
	}
	found, err := CompareEffects(d.ctx, whole, after, asked...)
	d.err = cmp.Or(d.err, err)
	return found
}

// maxRounds limits how often rules are added. Each round may show another obstacle: DNS, the other family, another pod.
const maxRounds = 5

// narrowest returns nil if no rule that allows helps.
func (d *diagnoser) narrowest(whole fsm.View, kind AllowKind) *Allow {
	q := d.q
	if q.workloads.HasWorkload() {
		d.addPods()
		q = q.Between(q.workloads)
	}
	questions := []Query{q}
	if lookup, needed := d.in.lookup(q); needed {
		questions = append(questions, lookup)
	}
	rules := &AllowRules{View: whole, Kind: kind}
	state := trial.New(d.now)
	for range maxRounds {
		had := rules.Len()
		for _, q := range questions {
			d.addRules(rules, q, d.ask(state.View()))
		}
		if rules.Len() == had {
			return nil
		}
		manifest, err := rules.Manifest(d.in.question.Answer)
		d.err = cmp.Or(d.err, err)
		if err != nil {
			return nil
		}
		policies, _, err := policy.Parse("the narrowest policy", []byte(manifest), policy.Options{Cluster: whole.Cluster()})
		if err != nil || len(policies) == 0 { // no rule of this kind can name its peer, its protocol or its request
			return nil
		}
		apply := func(state *trial.State) error { return state.SetPolicies(policies) }
		state = trial.New(d.now)
		fails := func(q Query) bool { return !d.works(state, q, d.keep) }
		if apply(state) == nil && !slices.ContainsFunc(questions, fails) {
			return &Allow{Manifest: manifest, Command: d.applyCommand(manifest), Effect: d.effectOf(whole, apply), Kind: string(kind)}
		}
	}
	return nil
}

// addRules adds a rule for what denies a question now.
func (d *diagnoser) addRules(rules *AllowRules, q Query, ask asker) {
	a, err := ask(q) // no rule is offered without an answer
	if err != nil {
		return
	}
	name := ""
	if a.Name != nil && a.Service == nil && a.To.Endpoint == nil {
		name = a.Name.Asked
	}
	if (a.Result == verdict.ResultDNSRefused && a.Name != nil) || a.Result == verdict.ResultNoDNSRule {
		addDNSRules(rules, q, a, ask)
		return
	}
	for _, b := range verdict.Backends(a) {
		if b.Egress.Reason != verdict.NotEvaluated {
			rules.Add(b, name)
		}
	}
}

// addDNSRules lets the client of an answer look up its name at the cluster's DNS service. A long response needs TCP.
func addDNSRules(rules *AllowRules, q Query, a *verdict.Answer, ask asker) {
	for _, protocol := range []uint8{policy.ProtoUDP, policy.ProtoTCP} {
		lookup := Query{Port: Port{Protocol: protocol, Number: dnsPort}, DNSName: a.Name.Asked}
		lookup.From, lookup.To = q.From, peerref.OfService(dnsServiceOf(a))
		query, err := ask(lookup) // no rule is offered without an answer
		if err != nil {
			return
		}
		for _, b := range verdict.Backends(query) {
			if a.Result == verdict.ResultNoDNSRule { // a rule for one name would refuse the others
				rules.AddEgress(b, "", &suggest.Content{DNS: []suggest.Name{{Pattern: "*"}}})
			} else {
				rules.Add(b, "")
			}
		}
	}
}

func (d *diagnoser) applyCommand(manifest string) string {
	apply := "varve policy apply -"
	if slices.ContainsFunc(slices.Collect(d.now.Endpoints()), func(e *fsm.Endpoint) bool { return trial.Orchestrated(d.now, e) }) {
		apply = "kubectl apply -f -"
	}
	return fmt.Sprintf("%s <<'EOF'\n%s\nEOF", apply, strings.TrimSpace(manifest))
}
