package audit

import (
	"slices"

	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/projections"
	"github.com/varve-net/varve/verdict"
)

// What a record may lack, for [ReplayGroup.Missing]. docs/reference/replay.md explains each.
const (
	missingRequests       = "HTTP requests"
	missingServerName     = "TLS server name"
	missingQuery          = "query string"
	missingHeader         = "header "
	missingEnd            = "end of the "
	missingSecret         = "the value of a secret"
	missingEdits          = "headers before the client's rules changed them"
	missingDNSQueries     = "DNS queries"
	missingDNSResponses   = "DNS responses"
	missingDNSServer      = "DNS server that gave the address"
	missingConnectionEnds = "ends of earlier connections"
	missingTimes          = "time of each connection"
	missingState          = "state at that time"
	missingNodeTraffic    = "connections of the node"
	missingAudit          = "verdict without audit mode"
	missingEvents         = "events that were lost"
	missingRoom           = "room for more groups"
	missingEnforcement    = "proof that the CNI enforces the denial"
	missingClient         = "address of the client"
)

// flowResult is the result for one flow.
type flowResult struct {
	was, is Outcome
	by      sides // the verdicts of the other policies
	// missing says what the record lacks. If it is set, the flow may have either outcome.
	missing []string
	// unexplained says that the real policies do not give the recorded verdict.
	unexplained bool
}

func (x *flowResult) differs() bool { return x.was != x.is }

// undecided marks the finding as one that lacks something.
func (x *flowResult) undecided(missing ...string) {
	x.missing, x.is = missing, Denied
	if x.was == Denied {
		x.is = Allowed
	}
}

func (f *flowCount) outcome() Outcome {
	if f.allowed {
		return Allowed
	}
	return Denied
}

// askReal returns the question about a flow, with the addresses that its client knew, and the real verdicts. It is
// false if the parties did not exist.
func (r *replayRun) askReal(f *flowCount, q *verdict.Question) (was sides, ok bool, err error) {
	src, dst := r.ends(f)
	soon, later := r.learnedAfter(f)
	*q = verdict.Question{Protocol: f.protocol, Port: f.port, TimeNS: f.firstNS, ExtraLearned: soon}
	was, ok, err = r.real.ask(q, src, dst)
	if !ok || !was[policy.Egress].ByName {
		return was, ok, err
	}
	switch egress, isRequest := was[policy.Egress], r.requests.all[f.request].Protocol != ""; {
	case !egress.Allowed && (f.allowed || isRequest):
		q.ExtraLearned = append(soon, later...)
	case egress.Allowed && !f.allowed && !isRequest && !f.atServer:
		// The address had expired, or was not open yet. The log gets both a moment after the kernel.
		for _, l := range egress.Learned {
			q.NotLearned = append(q.NotLearned, l.Name)
		}
	default:
		return was, true, nil
	}
	return r.real.ask(q, src, dst)
}

// compare judges a flow under the other policies. q and was are from [replayRun.askReal].
func (r *replayRun) compare(f *flowCount, q *verdict.Question, was sides) (flowResult, error) {
	src, dst := r.ends(f)
	supposed := *q
	is, ok, err := r.supposed.ask(&supposed, src, dst)
	if !ok {
		return flowResult{was: f.outcome(), is: Absent}, err
	}
	if !is[policy.Egress].ByName || q.From.Endpoint == nil {
		return r.compareContent(f, q, &supposed, was, is)
	}
	other, missing, err := r.learn(f, &supposed, was[policy.Egress], is[policy.Egress].Learned)
	if err != nil {
		return flowResult{}, err
	}
	var found []flowResult
	for _, x := range []*verdict.Question{&supposed, other} {
		if x == nil {
			return found[0], nil
		}
		is, _, err = r.supposed.ask(x, src, dst)
		if err != nil {
			return flowResult{}, err
		}
		one, err := r.compareContent(f, q, x, was, is)
		if err != nil {
			return flowResult{}, err
		}
		found = append(found, one)
	}
	if found[0].is != found[1].is || len(found[0].missing) != len(found[1].missing) {
		found[0].undecided(slices.Concat([]string{missing}, found[0].missing, found[1].missing)...)
		if found[1].by.outcome() == Allowed { // it names the rule that may allow the flow
			found[0].by = found[1].by
		}
	}
	return found[0], nil
}

// compareContent continues [replayRun.compare] with what the connection has carried. was and is are the verdicts on
// the connection, as the questions q and supposed ask for them.
func (r *replayRun) compareContent(f *flowCount, q, supposed *verdict.Question, was, is sides) (flowResult, error) {
	request := &r.requests.all[f.request]
	switch {
	case request.Protocol == "":
		return r.compareConnection(f, supposed, was, is)
	case request.Method != "":
		return r.compareRequest(f, q, supposed, was, is)
	}
	content := verdict.Question{Request: unreadable}
	if request.Host != "" {
		content.Request, content.ServerName, content.DNSName = Asked(request)
	}
	return r.compareWith(f, *q, *supposed, &content)
}

// compareWith compares the verdicts on a request, a server name or a DNS query.
func (r *replayRun) compareWith(f *flowCount, q, supposed verdict.Question, content *verdict.Question) (flowResult, error) {
	src, dst := r.ends(f)
	for _, x := range []*verdict.Question{&q, &supposed} {
		x.Request, x.ServerName, x.DNSName = content.Request, content.ServerName, content.DNSName
	}
	was, _, err := r.real.ask(&q, src, dst)
	if err != nil {
		return flowResult{}, err
	}
	is, _, err := r.supposed.ask(&supposed, src, dst)
	if err != nil {
		return flowResult{}, err
	}
	return r.compareSides(f, &q, was, is), nil
}

// compareSides compares verdicts in the directions that count.
func (r *replayRun) compareSides(f *flowCount, q *verdict.Question, was, is sides) flowResult {
	explained := r.explained(f, q, &was)
	for d := range is {
		if was[d] == nil {
			is[d] = nil
		}
	}
	out := flowResult{was: was.outcome(), is: is.outcome(), by: is, unexplained: !explained}
	if explained {
		r.doubtAudited(f, &out, q, was)
		return out
	}
	// The kernel had another revision than the record says. That matters only if the change is about this flow.
	concerned := out.differs() || was.mention(r.changed) || is.mention(r.changed)
	out.was = f.outcome()
	if concerned && out.differs() && !f.revoked {
		out.undecided(missingState)
	} else {
		out.is = out.was
	}
	return out
}

// doubtAudited makes a flow undecided if the changed policies would deny it once an endpoint or a node leaves audit mode.
func (r *replayRun) doubtAudited(f *flowCount, x *flowResult, q *verdict.Question, was sides) {
	for d, side := range x.by {
		allowedInAudit := x.was == Allowed && x.is == Allowed && r.isAudited(f, q, d, side)
		if allowedInAudit && (!was[d].Audited || (sides{side}).mention(r.changed)) {
			enforced := *side
			enforced.Allowed, x.by[d] = false, &enforced
			x.undecided(missingAudit)
		}
	}
}

// isAudited reports whether the verdict of a direction is audited, and its subject is still in audit mode.
func (r *replayRun) isAudited(f *flowCount, q *verdict.Question, direction int, side *verdict.Side) bool {
	if side == nil || !side.Audited {
		return false
	}
	subject := [2]verdict.Party{q.From, q.To}[direction]
	if r.joinedPods(f)&variesAt[direction] != 0 && slices.ContainsFunc(r.siblings(subject.String()), r.now.isAudited) {
		return true
	}
	if subject.Endpoint != nil {
		if e, ok := r.now.view.Endpoint(subject.Endpoint.Ref); ok {
			subject.Endpoint = e
		}
	}
	n, ok := r.now.view.Node(r.real.nodeOf(subject))
	nodeAudits := ok && n.AuditMode
	return nodeAudits || (subject.Endpoint != nil && subject.Endpoint.AuditMode)
}

// compareConnection judges a connection. If a proxy saw its content, that is in other flows.
func (r *replayRun) compareConnection(f *flowCount, supposed *verdict.Question, was, is sides) (flowResult, error) {
	out := r.compareSides(f, supposed, was, is)
	if out.unexplained || out.was != Allowed || out.is != Allowed {
		return out, nil
	}
	src, dst := r.ends(f)
	nodes := [2]string{r.real.nodeOf(supposed.From), r.real.nodeOf(supposed.To)}
	isRead := func(d policy.Direction) bool { return !r.alone || nodes[d] == r.node } // the record of that side's node
	proxied := was.proxies()
	if r.real.present {
		proxied = f.proxied
	}
	queriesRecorded := proxied.dns && isRead(policy.Egress)
	if egress := out.by[policy.Egress]; egress != nil && egress.DNSRules != nil && !queriesRecorded {
		r.dns.client(src.name).unseen = true
		before := was[policy.Egress].DNSRules
		if !slices.Contains(egress.DNSRules.Selectors(), string(projections.EveryName)) && (before == nil || *before != *egress.DNSRules) {
			out.undecided(missingDNSQueries)
		}
		return out, nil
	}
	before, after := was.requests(), out.by.requests()
	for d, seen := range proxied.requests {
		if seen && isRead(policy.Direction(d)) {
			return out, nil
		}
	}
	if after == [2]*policy.L7Rules{} {
		return out, nil
	}
	anything := *supposed
	anything.Request = unreadable
	refusing, _, err := r.supposed.ask(&anything, src, dst)
	if err != nil {
		return out, err
	}
	var missing []string
	for d, rules := range after {
		if rules == nil {
			continue
		}
		allowsAnything := refusing[d].Allowed && !r.isAudited(f, supposed, d, refusing[d])
		if allowsAnything || sameRules(rules, before[d]) {
			continue
		}
		if len(rules.ServerNames) > 0 {
			missing = appendOnce(missing, missingServerName)
		}
		if len(rules.HTTP) > 0 || len(rules.ServerNames) == 0 {
			missing = appendOnce(missing, missingRequests)
		}
	}
	if missing != nil {
		out.undecided(missing...)
	}
	return out, nil
}

// compareRequest judges an HTTP request. It tries each query and header that the request may have had.
func (r *replayRun) compareRequest(f *flowCount, q, supposed *verdict.Question, was, is sides) (flowResult, error) {
	all, err := r.rules.variantsOf(&r.requests.all[f.request], was, is)
	if err != nil {
		return flowResult{}, err
	}
	if all.missing != nil {
		return r.compareUnknownRequest(f, q, supposed, was, is, all.missing)
	}
	results := make([]*flowResult, all.count)
	var out *flowResult
	unexplained, open := flowResult{was: f.outcome(), is: f.outcome(), unexplained: true}, false
	for i := range results {
		request := all.request(i)
		if request == nil {
			continue
		}
		one, err := r.compareWith(f, *q, *supposed, &verdict.Question{Request: request})
		switch {
		case err != nil:
			return one, err
		case one.unexplained && one.missing != nil:
			unexplained = one
		case !one.unexplained:
			results[i], open = &one, open || (out != nil && out.differs() != one.differs())
			if out == nil || (one.differs() && !out.differs()) {
				out = &one
			}
		}
	}
	if out == nil {
		return unexplained, nil
	}
	found := *out
	if open {
		found.undecided(all.deciding(results)...)
	}
	return found, nil
}

// compareUnknownRequest judges a request whose variants cannot be listed.
func (r *replayRun) compareUnknownRequest(
	f *flowCount, q, supposed *verdict.Question, was, is sides, missing []string,
) (flowResult, error) {
	worst, err := r.compareWith(f, *q, *supposed, &verdict.Question{Request: unreadable})
	if err != nil {
		return worst, err
	}
	out := flowResult{was: f.outcome(), is: f.outcome(), by: is}
	before, after := was.requests(), is.requests()
	keeps := func(d policy.Direction) bool { // it allows at least what it did
		return after[d] == nil || (before[d] != nil && sameRules(policy.MergeL7(before[d], after[d]), after[d]))
	}
	bothKeep := func() bool { return keeps(policy.Egress) && keeps(policy.Ingress) }
	switch {
	case is.outcome() == Denied:
		out.is = Denied
	case worst.by.outcome() == Allowed && (worst.by[policy.Egress] != nil || after[policy.Egress] == nil):
		out.is = Allowed
	case sameRules(before[policy.Egress], after[policy.Egress]) && sameRules(before[policy.Ingress], after[policy.Ingress]):
	case f.allowed && bothKeep() && !slices.Contains(missing, missingEdits):
	default:
		out.undecided(missing...)
	}
	return out, nil
}

// requests returns the rules by which a proxy judges requests, for each direction; nil: everything passes.
func (s sides) requests() (rules [2]*policy.L7Rules) {
	for d, side := range s {
		if side != nil && side.Requests != nil && !side.Requests.Every {
			rules[d] = side.Requests
		}
	}
	return rules
}

// mention reports whether one of some policies decides.
func (s sides) mention(policies []policy.Ref) bool {
	return slices.ContainsFunc(s[:], func(side *verdict.Side) bool {
		return side != nil && (slices.ContainsFunc(side.Rules, func(x verdict.Rule) bool { return slices.Contains(policies, x.Policy) }) ||
			slices.ContainsFunc(side.Isolated, func(x verdict.Isolation) bool { return slices.Contains(policies, x.Policy) }))
	})
}
