package relay

import (
	"errors"
	"log/slog"
	"net/netip"
	"time"

	"github.com/varve-net/varve/internal/proxy/dns/match"
	"github.com/varve-net/varve/internal/proxy/dns/wire"
)

// IP protocol numbers of the transports for questions.
const (
	TCP uint8 = 6
	UDP uint8 = 17
)

// Config has the settings of a Relay.
type Config struct {
	// Port is the port for UDP and TCP, IPv4 and IPv6; 0: a free one.
	Port uint16
	// Mark is on all sockets and packets.
	Mark uint32
	// DialMark, if set, returns the mark of a socket to a server, in place of Mark.
	DialMark func(client, server netip.Addr) (uint32, error)
	// Workers is the number of threads for UDP; 0: one for each CPU, at most 4.
	Workers int
	// RejectCode is the code for questions that no rule allows: wire.Refused or wire.NXDomain. The expansions of
	// a search list always get wire.NXDomain.
	RejectCode int
	// SearchDomains is the node's search list, in lower case and with the last dot.
	SearchDomains []string
	// Compress says that an answer that is too long for the client is compressed before it is truncated.
	Compress bool
	// MaxDelay is how long opening an answer's addresses may take. After that, the client gets SERVFAIL.
	MaxDelay time.Duration
	// Timeout is how long a server may take.
	Timeout time.Duration

	Policy  Policy
	Learner Learner
	// Observe, if set, is called for each finished question, by several goroutines at once. The Exchange is
	// valid until it returns.
	Observe func(*Exchange)
	// Exceeded, if set, is called when a client was refused something because it has used up
	// its share. Several goroutines may call it at once.
	Exceeded func(client netip.Addr, of Share)
	Logger   *slog.Logger
}

func (c *Config) dialMark(client, server netip.Addr) (uint32, error) {
	if c.DialMark == nil {
		return c.Mark, nil
	}
	return c.DialMark(client, server)
}

// Share is a resource of the proxy of which each client may use only a part.
type Share string

// Shares.
const (
	ShareWaiting  Share = "questions that wait for an answer"
	ShareSessions Share = "TCP connections to the DNS proxy"
	ShareReceived Share = "questions that wait to be read"
)

// Policy decides which questions are allowed.
type Policy interface {
	// Rule returns which names a client may ask a server for. It returns nil if the client is not an endpoint
	// of this node. It is called for every question, by several goroutines at once.
	Rule(client netip.Addr, server netip.AddrPort, protocol uint8) *Ruling
}

// Ruling says which names an endpoint may ask a server for. It is immutable.
type Ruling struct {
	Endpoint  uint32 // id
	Namespace string
	Name      string
	// Every allows all names. Row is the policy row that does so, or 0 if no policy is enforced.
	Every bool
	Row   uint64
	// Sets are the names in rows that allow only some names.
	Sets []NameSet
}

// NameSet has the names that one policy row allows.
type NameSet struct {
	Row       uint64
	Set       *match.Set
	Selectors []string // by the ids of Set
}

// Admits returns whether a name is allowed, and by which row and selector.
func (r *Ruling) Admits(name []byte) (row uint64, selector string, ok bool) {
	if r.Every {
		return r.Row, "*", true
	}
	for i := range r.Sets {
		s := &r.Sets[i]
		if id, ok := s.Set.Match(name); ok {
			return s.Row, s.Selectors[id], true
		}
	}
	return 0, "", false
}

// Learner stores answers and opens their addresses.
type Learner interface {
	// Known returns whether all addresses in the answer are already open and stored. It returns at once, and
	// keeps nothing of e.
	Known(e *Exchange) bool
	// Learn opens the addresses, and calls w.Learned when they are open and stored. Until then it may read the
	// answer's endpoint, name, chain and addresses.
	Learn(e *Exchange, w Waiter)
}

// ErrShare is the error for a Waiter if the container has used up its share of names and addresses.
var ErrShare = errors.New("its share of names and addresses is used up")

// Waiter waits until the addresses in an answer are open.
type Waiter interface {
	// Learned is called once, from any goroutine. With an error, the answer must not be sent. After some of
	// these calls, the caller must call Relay.Flush, which sends the answers.
	Learned(err error)
}

// Verdict is the decision of policy about a question.
type Verdict uint8

// Verdicts.
const (
	Allowed Verdict = iota
	Rejected
	// Malformed questions cannot be checked against policy.
	Malformed
)

// Problem is why a question got no answer from a server.
type Problem string

// Problems.
const (
	NoProblem      Problem = ""
	ServerSilent   Problem = "the server did not answer in time"
	ServerGone     Problem = "the server's port is closed"
	ServerAbsent   Problem = "the server cannot be reached"
	BadReply       Problem = "the server's answer is malformed"
	NotApplied     Problem = "the answer's addresses could not be opened in time"
	NotKept        Problem = "the answer could not be written to disk"
	OverShare      Problem = "the container has used up its share of names and addresses"
	TooMany        Problem = "too many questions of this container wait for answers"
	NotForwarded   Problem = "neither question nor answer: this operation is not forwarded"
	MalformedQuery Problem = "the question is malformed"
)

// Exchange is a question with its answer, from the message of the server to the journal and the log of questions.
type Exchange struct {
	Time     time.Time // when the question came
	Client   netip.AddrPort
	Server   netip.AddrPort
	Protocol uint8
	Ruling   *Ruling

	Name     []byte // empty if the question could not be read
	Type     uint16
	Verdict  Verdict
	Row      uint64 // the policy row that allowed the question
	Selector string

	RCode     int
	Problem   Problem
	Chain     [][]byte
	Addresses []wire.Address
	Upstream  time.Duration // time until the server's answer; 0: there was none
	Total     time.Duration // time until the client got its answer
}

// opens returns whether policy may have to open addresses because of the answer.
func (e *Exchange) opens() bool { return len(e.Addresses) > 0 && e.Ruling.Endpoint != 0 }
