package audit

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/api/apierr"
	"github.com/varve-net/varve/internal/kit/api/convert"
	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/internal/kit/peerref"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/projections"
	"github.com/varve-net/varve/verdict"
)

// Query asks whether From may open a connection to To. It has only parsed values. Both ends are resolved again at each
// revision: a name or an address means whoever had it at that time.
type Query struct {
	peerref.Pair
	Port Port
	// Request, if set, is an HTTP request on the connection. ServerName is the server name
	// in the TLS handshake.
	Request    *policy.HTTPRequest
	ServerName string
	// DNSName, if set, is the name in a DNS question on the connection.
	DNSName string
	// TimeNS is the time of the question, in Unix time. Addresses that From had learned for
	// a name may have expired since the revision. 0: the time of the revision.
	TimeNS int64
	// SinceNS is the time at which the search for flips begins, if it is later than the
	// time of the first revision.
	SinceNS int64
	// TunnelPort is as in [verdict.Question].
	TunnelPort uint16
	// IPVersion is as in [verdict.Question].
	IPVersion uint8

	workloads peerref.Pair              // what was asked, if From and To are pods that stand for workloads
	supposed  *[]verdict.LearnedAddress // addresses that count as learned at every revision; a pointer keeps Query comparable
}

// Port is a port of the destination.
type Port struct {
	// Name is that of a named port; the destination decides its Number. With a protocol without ports, it is the
	// protocol's name, and a port of that name comes first.
	Name     string
	Protocol uint8  // IP protocol number; with a named port, 0 means any
	Number   uint16 // the type for ICMP and ICMPv6
}

// ParsePort reads everything that verdict.ParsePort does, a number without a protocol
// (TCP), or the name of a port of the destination: "http" or "dns/udp".
func ParsePort(s string) (Port, error) {
	name, protocol, given := strings.Cut(s, "/")
	if name != "" && strings.Trim(name, "0123456789") == "" && !given {
		s += "/tcp"
	}
	number, err := port(s)
	if err == nil {
		if policy.IsPortless(number.Protocol) && !given {
			number.Name = strings.ToLower(name)
		}
		return number, nil
	}
	p := Port{Name: strings.ToLower(name)}
	if given {
		for _, known := range []uint8{policy.ProtoTCP, policy.ProtoUDP, policy.ProtoSCTP} {
			if strings.EqualFold(protocol, policy.ProtocolName(known)) {
				p.Protocol = known
			}
		}
	}
	if !strings.ContainsAny(p.Name, "abcdefghijklmnopqrstuvwxyz") || given && p.Protocol == 0 {
		return Port{}, fmt.Errorf("%w: %w; or give the name of a port of the destination", past.ErrQuery, err)
	}
	return p, nil
}

func port(s string) (Port, error) {
	protocol, number, err := verdict.ParsePort(s)
	return Port{Protocol: protocol, Number: number}, err
}

// String returns the port in the syntax of ParsePort.
func (p Port) String() string {
	if policy.IsPortless(p.Protocol) {
		return policy.PortlessText(p.Protocol)
	}
	name := p.Name
	if name == "" {
		name = fmt.Sprint(p.Number)
	}
	if p.Protocol == 0 {
		return name
	}
	return name + "/" + strings.ToLower(policy.ProtocolName(p.Protocol))
}

// Request is the part that the requests about one connection share.
type Request interface {
	GetFrom() string
	GetTo() string
	GetPort() string
	GetRequest() *varvev1.RequestQuestion
}

// ParseQuery reads the words of a request. It finds the errors that do not depend on the revision.
func ParseQuery(req Request) (q Query, err error) {
	if req.GetPort() == "" {
		return q, apierr.Invalid("port: empty; give e.g. 80, 53/udp, http or 8/icmp")
	}
	q.Port, err = ParsePort(req.GetPort())
	if err != nil {
		return q, apierr.Invalid("%v", err)
	}
	q.Pair, err = peerref.ParsePair(req.GetFrom(), req.GetTo())
	if err != nil {
		return q, apierr.Invalid("%v", err)
	}
	q.DNSName = req.GetRequest().GetDnsName()
	q.Request, q.ServerName, err = convert.RequestAsked(req.GetRequest(), q.Port.Protocol)
	return q, err
}

// Between returns the query for other ends.
func (q Query) Between(ends peerref.Pair) Query {
	q.Pair = ends
	return q
}

// toward returns the query for another destination.
func (q Query) toward(to peerref.Name) Query {
	q.To = to
	return q
}

// Resolve finds the ends and the port of a query in a View. The error is ErrAbsent if one of them did not exist.
func (a *Auditor) Resolve(ctx context.Context, view fsm.View, q Query) (verdict.Question, error) {
	out, err := q.resolve(view)
	out.TimeNS, out.Lookups = q.TimeNS, a.Lookups(ctx)
	out.KubeProxyNode, out.DNSNameError = a.KubeProxyNode, a.DNSNameError
	return out, err
}

func (q Query) resolve(view fsm.View) (verdict.Question, error) {
	var out verdict.Question
	var err error
	if out.From, err = q.From.Find(view); err != nil {
		return out, absent{fmt.Errorf("from: %w", err)}
	}
	if out.To, err = q.To.Find(view); err != nil {
		return out, absent{fmt.Errorf("to: %w", err)}
	}
	out.Protocol, out.Port = q.Port.Protocol, q.Port.Number
	out.Request, out.ServerName, out.DNSName = q.Request, q.ServerName, q.DNSName
	out.TunnelPort, out.IPVersion = q.TunnelPort, q.IPVersion
	if q.supposed != nil {
		out.ExtraLearned = slices.Clip(*q.supposed)
	}
	if q.Port.Name == "" {
		return out, nil
	}
	if policy.IsPortless(q.Port.Protocol) {
		q.Port.Protocol = 0
		if named, err := q.resolve(view); err == nil {
			return named, nil
		}
		return out, nil
	}
	if x, ok := view.Service(out.To.Service); ok {
		for _, p := range x.Set.Ports {
			if p.Name == q.Port.Name && (q.Port.Protocol == 0 || uint32(q.Port.Protocol) == p.Protocol) {
				out.Protocol, out.Port = uint8(p.Protocol), uint16(p.Port)
				return out, nil
			}
		}
	}
	if out.To.IsService() {
		return out, absent{fmt.Errorf("port %s: service %s had no port of that name at revision %d", q.Port, out.To.Service, view.Revision())}
	}
	if out.To.Endpoint == nil {
		return out, absent{fmt.Errorf("port %s: only endpoints have named ports, and %s was not an endpoint at revision %d", q.Port, q.To, view.Revision())}
	}
	for _, p := range out.To.Endpoint.NamedPorts {
		if p.Name == q.Port.Name && (q.Port.Protocol == 0 || q.Port.Protocol == p.Protocol) {
			out.Protocol, out.Port = p.Protocol, p.Port
			return out, nil
		}
	}
	return out, absent{fmt.Errorf("port %s: endpoint %s had no port of that name at revision %d", q.Port, out.To.Endpoint.Ref, view.Revision())}
}

// absent marks an error as ErrAbsent. Its text says who or what does not exist.
type absent struct{ error }

func (absent) Is(target error) bool { return target == past.ErrAbsent }

func (a absent) Unwrap() error { return a.error }

// reach answers the question for a View, which may be an excerpt, and a time. by is [verdict.Reach] for that View. The
// error is ErrAbsent if a party or its port did not exist.
func (a *Auditor) reach(ctx context.Context, view fsm.View, q Query, timeNS int64, by func(verdict.Question) (*verdict.Answer, error)) (*verdict.Answer, error) {
	if q.HasWorkload() {
		choice, err := peerref.Worst(view, q.Pair, func(p peerref.Pair) (*verdict.Answer, error) {
			return a.reach(ctx, view, q.Between(p), timeNS, by)
		})
		return choice.Answer, markAbsent(err)
	}
	q.TimeNS = timeNS
	at, err := a.Resolve(ctx, view, q)
	if err != nil {
		return nil, err
	}
	answer, err := verdict.ReachAll(view, at, by)
	if err != nil {
		return nil, markAbsent(err)
	}
	return answer, nil
}

// markAbsent makes an error of package verdict an ErrAbsent, if it says that a party does not exist.
func markAbsent(err error) error {
	if errors.Is(err, verdict.ErrFamily) || errors.Is(err, verdict.ErrParty) {
		return absent{err}
	}
	return err
}

// Outcome says what happens to the connection.
type Outcome uint8

// Outcomes.
const (
	Absent Outcome = iota // a party or its port does not exist
	Denied                // by policy, or for another reason; see [verdict.Result]
	Allowed
)

// String is "absent", "denied" or "allowed".
func (o Outcome) String() string { return [...]string{"absent", "denied", "allowed"}[o] }

func outcomeOf(answer *verdict.Answer) Outcome {
	if answer.Allowed() {
		return Allowed
	}
	return Denied
}

// Answer is [verdict.Reach] at a revision. The error is ErrAbsent if a party or its port did not exist then.
func (a *Auditor) Answer(ctx context.Context, q Query, at log.Revision) (*verdict.Answer, error) {
	_, answer, err := a.trace(ctx, q, at)
	return answer, err
}

// trace is [Auditor.Answer], and also returns what is needed to find the events behind the answer.
func (a *Auditor) trace(ctx context.Context, q Query, at log.Revision) (*causeTracer, *verdict.Answer, error) {
	view, err := a.Past.View(ctx, at)
	if err != nil {
		return nil, nil, err
	}
	keep, err := a.filterFor(ctx, q, view, at)
	if err != nil {
		return nil, nil, err
	}
	part := keep.excerpt(view).View()
	chain := &causeTracer{causes: causes{}, view: part, tables: map[fsm.EndpointRef]*projections.Tables{}}
	answer, err := a.reach(ctx, part, q, q.time(view), func(q verdict.Question) (*verdict.Answer, error) {
		return verdict.Reach(part, chain.remember(verdict.Projected(part)), q)
	})
	return chain, answer, err
}

// time returns the time of the question for a View.
func (q Query) time(view fsm.View) int64 { return max(q.TimeNS, view.TimeNS()) }
