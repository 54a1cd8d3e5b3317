package verdict

import (
	"errors"
	"slices"
	"strings"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/verdict/finding"
)

// aliasOf returns the service of a party if its type is ExternalName; otherwise nil.
func (r resolver) aliasOf(p Party) *fsm.Service {
	if x, ok := r.view.Service(p.Service); ok && x.Set.Type == eventpb.ServiceType_EXTERNAL_NAME {
		return x
	}
	return nil
}

// alias answers for the name of a service of type ExternalName. The DNS server follows the chain of aliases, without
// search domains. So the client asks only for the first name, and learns the addresses under it.
func (r resolver) alias(q Question) (a *Answer, err error) {
	asked, target := q.To.fullName(), q
	var chain []*fsm.Service
	for x := r.aliasOf(q.To); x != nil && !slices.Contains(chain, x); x = r.aliasOf(target.To) {
		chain = append(chain, x)
		target.To, _ = dnsName(strings.TrimSuffix(x.Set.ExternalName, ".") + ".") // nobody has an invalid name
		if strings.HasSuffix(target.To.Name, ".svc.") {
			target.To = Party{}
		}
	}
	switch {
	case target.To.Name == "" || r.aliasOf(target.To) != nil:
		err = ErrParty
	case target.To.inCluster():
		a, err = r.owner(target)
	default:
		q.To = Party{Name: asked}
		a, err = askName(r.view, q, r.address)
		if err == nil {
			a.assume(finding.ExternalName{Kind: finding.Alias, Service: chain[0].Ref.String(), Target: target.To.String()})
		}
	}
	if errors.Is(err, ErrParty) {
		a, err = r.unanswered(q, chain[0].Ref), nil
		a.Name = new(Name)
		last := chain[len(chain)-1]
		a.conclude(ResultNoService, finding.ExternalName{Kind: finding.DeadAlias, Service: last.Ref.String(), Target: last.Set.ExternalName})
	}
	if err != nil {
		return nil, err
	}
	for _, x := range chain {
		a.cite(x.Revision, "service %s is an alias of %s", x.Ref, x.Set.ExternalName)
	}
	a.Name.Asked = asked
	return a, nil
}
