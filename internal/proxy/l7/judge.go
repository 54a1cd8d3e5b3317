package l7

import (
	"errors"
	"net/netip"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/varve-net/varve/bpf"
	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/internal/proxy/link"
	"github.com/varve-net/varve/policy"
)

// Ruling has the rules for a client's requests to a server. It is immutable.
type Ruling struct {
	id             uint32 // id of the client's endpoint; 0: not an endpoint of this node
	client, server string // endpoints of this node, "namespace/name"; empty: none
	peer           uint64 // who the client is, if its address was replaced; else 0
	sides          []side
	draining       bool // policy will no longer apply to one of the two, so the connection must end between two requests
}

// side has the rules of the client's egress policy or of the server's ingress policy.
type side struct {
	direction abi.Direction
	denies    bool // denies all requests
	audited   bool // audit mode lets all requests pass anyway
	rows      []ruledRow
	problem   string // why it denies
}

// ruledRow is a policy row with its rules.
type ruledRow struct {
	id uint64
	*policy.L7Matcher
}

// Answer is the decision about a request.
type Answer struct {
	policy.L7Answer
	// Row is the policy row that allowed the request, or the first one that did not. Direction says to which
	// policy it belongs. If both policies have rules, it is the server's row, unless the client's policy
	// denies.
	Row       uint64
	Direction abi.Direction
	// Audited says that the request passes only because of audit mode.
	Audited bool
}

// Allowed returns whether the client may connect to the server at all.
func (r *Ruling) Allowed() bool {
	for i := range r.sides {
		if r.sides[i].denies && !r.sides[i].audited {
			return false
		}
	}
	return true
}

// AllowsAll returns whether all data may pass, even if it is not HTTP.
func (r *Ruling) AllowsAll() bool {
	for i := range r.sides {
		if s := &r.sides[i]; s.denies || len(s.rows) > 0 && !s.every() {
			return false
		}
	}
	return true
}

// audited returns whether audit mode lets everything pass that would be refused.
func (r *Ruling) audited() bool {
	some := false
	for i := range r.sides {
		s := &r.sides[i]
		if !s.denies && len(s.rows) == 0 {
			continue
		}
		some = true
		for _, row := range s.rows {
			if !row.Audit && !s.audited {
				return false
			}
		}
		if s.denies && !s.audited {
			return false
		}
	}
	return some
}

func (s *side) every() bool {
	for _, row := range s.rows {
		if row.L7Rules.Every {
			return true
		}
	}
	return false
}

// Request judges an HTTP request.
func (r *Ruling) Request(asked *policy.HTTPRequest) Answer {
	return r.judge(func(m *policy.L7Matcher) policy.L7Answer { return m.Request(asked) })
}

// ServerName judges a TLS connection.
func (r *Ruling) ServerName(name string) Answer {
	return r.judge(func(m *policy.L7Matcher) policy.L7Answer { return m.ServerName(name) })
}

func (r *Ruling) judge(by func(*policy.L7Matcher) policy.L7Answer) Answer {
	out := Answer{L7Answer: policy.L7Answer{Allowed: true}}
	for i := range r.sides {
		s := &r.sides[i]
		if !s.denies && len(s.rows) == 0 {
			continue
		}
		one, audited := policy.L7Answer{Problem: s.problem}, s.audited
		out.Direction, out.Row = s.direction, 0
		if len(s.rows) > 0 {
			out.Row = s.rows[0].id
		}
		for _, row := range s.rows {
			if got := by(row.L7Matcher); got.Allowed || one.Problem == "" {
				one = got
			}
			audited = audited || row.Audit
			if one.Allowed {
				out.Row = row.id
				break
			}
		}
		switch {
		case one.Allowed:
			out.Rule = one.Rule
			out.Edits = append(out.Edits, one.Edits...)
			out.Logged = append(out.Logged, one.Logged...)
		case audited:
			out.Audited, out.Problem = true, one.Problem
		default:
			return Answer{L7Answer: one, Row: out.Row, Direction: out.Direction}
		}
	}
	return out
}

// judge finds rulings in the BPF maps, like the programs, and in the agent's rules file. It caches them until
// a generation changes.
type judge struct {
	maps *bpf.Objects
	path string

	secretsPath    string
	secretsChecked atomic.Pointer[time.Time]

	rules   atomic.Pointer[rules]
	reading sync.Mutex

	mu    sync.RWMutex
	cache map[rulingKey]*cachedRuling
}

type rulingKey struct {
	client netip.Addr
	origin origin
	server netip.AddrPort
}

type cachedRuling struct {
	generation uint32
	rules      *rules
	ruling     *Ruling
}

// rules is the content of the file. It is immutable.
type rules struct {
	file      os.FileInfo // nil: no file was read
	rows      map[uint64]*policy.L7Matcher
	endpoints map[uint32]string
	secrets   secretRows
}

// maxCachedRulings is the size of the cache.
const maxCachedRulings = 1 << 16

// reload reads the file if it has changed.
func (j *judge) reload() error {
	j.reading.Lock()
	defer j.reading.Unlock()
	info, err := os.Stat(j.path)
	if err != nil {
		return err
	}
	if isSameFile(j.rules.Load().file, info) {
		return nil
	}
	raw, err := link.ReadRules(j.path)
	if err != nil {
		return err
	}
	return j.use(raw, info)
}

// LoadRules puts rules in force that the file may not have yet. They stay until the file changes.
func (p *Proxy) LoadRules(raw *link.Rules) error {
	j := p.judge
	j.reading.Lock()
	defer j.reading.Unlock()
	file, _ := os.Stat(j.path) // nil if there is none yet
	return j.use(raw, file)
}

// use compiles rules and puts them in force. The caller holds j.reading.
func (j *judge) use(raw *link.Rules, info os.FileInfo) error {
	before := j.rules.Load()
	r := &rules{file: info, rows: map[uint64]*policy.L7Matcher{}, endpoints: map[uint32]string{}}
	r.secrets.rules = map[uint64]*policy.L7Rules{}
	for _, row := range raw.Requests {
		if m := before.rows[row.ID]; m != nil && before.secrets.rules[row.ID] == nil { // an id never changes its meaning
			r.rows[row.ID] = m
			continue
		}
		l7, err := policy.ParseL7Rules(row.Rules)
		if err != nil {
			return err
		}
		if len(slices.Collect(l7.Secrets())) > 0 {
			r.secrets.rules[row.ID] = l7
		} else if r.rows[row.ID], err = l7.ProxyMatcher(nil); err != nil {
			return err
		}
	}
	if err := r.secrets.compile(j.secretsPath, r.rows); err != nil {
		return err
	}
	for _, e := range raw.Endpoints {
		r.endpoints[e.ID] = e.Namespace + "/" + e.Name
	}
	j.rules.Store(r)
	return nil
}

// Rule returns the ruling for a client and a server.
func (j *judge) Rule(key rulingKey) *Ruling {
	src, dst := abi.AddrFrom(key.client), abi.AddrFrom(key.server.Addr())
	j.followSecrets()
	// Read both before the policy rows, so that a cached ruling is never older than its generation.
	generation, r := j.maps.GenerationSum(src, dst), j.rules.Load()
	j.mu.RLock()
	f := j.cache[key]
	j.mu.RUnlock()
	if f != nil && f.generation == generation && f.rules == r {
		return f.ruling
	}
	ruling, err := j.lookup(r, key.origin, src, dst, key.server.Port())
	if errors.Is(err, errUnknownRow) && j.reload() == nil {
		r = j.rules.Load()
		ruling, err = j.lookup(r, key.origin, src, dst, key.server.Port())
	}
	if err != nil {
		return &Ruling{sides: []side{{denies: true, problem: err.Error()}}}
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	if len(j.cache) >= maxCachedRulings {
		clear(j.cache)
	}
	j.cache[key] = &cachedRuling{generation, r, ruling}
	return ruling
}

var errUnknownRow = errors.New("the proxy has no rules for a policy row")

func (j *judge) lookup(r *rules, from origin, client, server abi.Addr, port uint16) (*Ruling, error) {
	pinned, err := j.maps.Reopen()
	if err != nil {
		return nil, err
	}
	maps := bpf.Lookup{Objects: pinned}
	out := new(Ruling)
	if e, ok := j.endpoint(client); ok {
		out.id, out.client, out.draining = e.ID, r.endpoints[e.ID], e.Flags&abi.EndpointLeaves != 0
		q := abi.Question{Direction: abi.Egress, Peer: maps.Peer(server), Protocol: policy.ProtoTCP, Port: port}
		d := abi.Decide(&maps, &e.Egress, q, func() []uint64 {
			// Ignore the expiry: the programs have checked it when the connection was opened.
			classes, _ := maps.Names(abi.FQDNKey{Endpoint: e.ID, Addr: server}, 0)
			return classes
		})
		if err := out.add(r, &d, &e.Egress, abi.Egress); err != nil {
			return nil, err
		}
	}
	if e, ok := j.endpoint(server); ok {
		out.server, out.draining = r.endpoints[e.ID], out.draining || e.Flags&abi.EndpointLeaves != 0
		q := abi.Question{Direction: abi.Ingress, Peer: from.peer(&maps, client), Protocol: policy.ProtoTCP, Port: port}
		if from.identity != 0 {
			out.peer = q.Peer
		}
		d := abi.Decide(&maps, &e.Ingress, q, nil)
		if err := out.add(r, &d, &e.Ingress, abi.Ingress); err != nil {
			return nil, err
		}
	}
	return out, maps.Err
}

func (j *judge) endpoint(a abi.Addr) (*abi.EndpointValue, bool) {
	var at abi.IPCacheValue
	if j.maps.Latest().IPCache.Lookup(&abi.IPCacheKey{Addr: a}, &at) != nil || at.Ifindex == 0 {
		return nil, false
	}
	e := new(abi.EndpointValue)
	return e, j.maps.Latest().Endpoints.Lookup(&abi.EndpointKey{Ifindex: at.Ifindex}, e) == nil
}

// add adds the decision of one side's policy.
func (r *Ruling) add(known *rules, d *abi.Decision, ref *abi.PolicyRef, direction abi.Direction) error {
	why, audited, _ := d.Outcome(ref.Flags)
	s := side{direction: direction, audited: ref.Flags&abi.PolicyAudit != 0}
	if why != abi.Forwarded && !audited {
		s.denies, s.problem = true, "policy denies the connection"
	}
	for _, row := range d.L7 {
		m := known.rows[row.Value.Row]
		if m == nil {
			return errUnknownRow
		}
		s.rows = append(s.rows, ruledRow{row.Value.Row, m})
	}
	r.sides = append(r.sides, s)
	return nil
}
