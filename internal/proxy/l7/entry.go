package l7

import (
	"encoding/json"
	"strconv"
	"strings"
	"time"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/policy"
)

// Verdicts of an Entry.
const (
	VerdictAllowed   = "allowed"
	VerdictDenied    = "denied"
	VerdictAudited   = "audited" // audit mode lets it pass; otherwise it would be denied
	VerdictMalformed = "malformed"
)

// Protocols of an Entry.
const (
	protocolHTTP1 = "http/1.1"
	protocolHTTP2 = "http/2"
	protocolTLS   = "tls"
)

// Entry is a request with its result, or a TLS connection.
type Entry struct {
	Time     time.Time
	Endpoint uint32 // id of the client's endpoint; 0: not an endpoint of this node
	From, To string // endpoints of this node, "namespace/name"; empty: none
	Client   string // address:port
	Peer     uint64 // who the client is for policy, if its address was replaced on the way; else 0
	Server   string
	Protocol string // http/1.1, http/2, tls
	Method   string
	Path     string // without its query, which may contain secrets
	Host     string
	Status   int // of the response; 0: there was none
	Verdict  string
	// Row is the policy row that allowed the request, or the first one that did not. Direction says whether
	// it belongs to the client's egress or the server's ingress policy.
	Row       uint64
	Direction abi.Direction
	Rule      string // the rule in it
	Problem   string
	// LatencyNS is the time until the response began. For HTTP/2 it is the time until the response ended, for
	// TLS until the server was connected.
	LatencyNS int64
	// HasQuery or NoQuery says whether the request had a query. A stored entry may have neither.
	HasQuery, NoQuery bool
}

// complete fills in the names of client and server.
func (c *conn) complete(e *Entry) {
	if e.Time.IsZero() {
		e.Time = time.Now()
	}
	if e.Protocol == "" {
		e.Protocol = protocolHTTP1
	}
	if e.Client == "" {
		c.identify(e, c.ruling())
	}
}

// identify fills in the ends of the connection.
func (c *conn) identify(e *Entry, r *Ruling) {
	if c.clientText == "" {
		c.clientText, c.serverText = c.clientAddr().String(), c.to.String()
	}
	e.Endpoint, e.From, e.To, e.Client, e.Server = r.id, r.client, r.server, c.clientText, c.serverText
	e.Peer = r.peer
}

// entry returns the Entry for a judged request.
func (c *conn) entry(start time.Time, protocol string, asked *policy.HTTPRequest, by *Ruling, answer *Answer) *Entry {
	path, _, asks := strings.Cut(asked.Path, "?")
	if asks {
		path = strings.Clone(path[:min(len(path), maxTextLen)]) // a copy, so that the long query does not stay in memory
	}
	e := &Entry{Time: start, Protocol: protocol, Method: truncate(asked.Method), Path: truncate(path), Host: truncate(policy.MaskHost(asked.Host))}
	e.HasQuery, e.NoQuery = asks, !asks
	c.identify(e, by)
	e.judged(answer)
	return e
}

// maxTextLen is the length limit for texts in an entry, in bytes.
const maxTextLen = 1 << 10

// truncate returns the beginning of a text that is too long to keep until the server has answered.
func truncate(s string) string {
	if len(s) > maxTextLen {
		return strings.Clone(s[:maxTextLen])
	}
	return s
}

func (e *Entry) judged(a *Answer) {
	e.Row, e.Direction, e.Rule = a.Row, a.Direction, a.Rule
	if e.Problem == "" {
		e.Problem = a.Problem
	}
	if len(a.Logged) > 0 {
		e.Problem = "no match for the header " + strings.Join(a.Logged, ", ")
	}
	switch {
	case a.Audited:
		e.Verdict = VerdictAudited
	case a.Allowed:
		e.Verdict = VerdictAllowed
	default:
		e.Verdict = VerdictDenied
	}
}

// AppendJSON adds the entry to b as a line of the log of requests.
func (e *Entry) AppendJSON(b []byte) []byte {
	b = append(b, `{"time":"`...)
	b = e.Time.UTC().AppendFormat(b, time.RFC3339Nano)
	b = append(b, '"')
	for _, f := range []struct{ name, value string }{
		{"endpoint", e.From}, {"to", e.To}, {"client", e.Client}, {"server", e.Server}, {"protocol", e.Protocol}, {"method", e.Method},
		{"path", e.Path}, {"name", e.Host}, {"verdict", e.Verdict}, {"rule", e.Rule}, {"problem", e.Problem},
	} {
		if f.value == "" && f.name != "endpoint" {
			continue
		}
		b = append(b, ',', '"')
		b = append(b, f.name...)
		b = append(b, '"', ':')
		b = appendText(b, f.value)
	}
	if e.HasQuery || e.NoQuery {
		b = strconv.AppendBool(append(b, `,"query":`...), e.HasQuery)
	}
	if e.Direction == abi.Ingress {
		b = append(b, `,"ingress":true`...)
	}
	if e.Peer != 0 {
		b = strconv.AppendUint(append(b, `,"peer":`...), e.Peer, 10)
	}
	if e.Row != 0 {
		b = strconv.AppendUint(append(b, `,"row":`...), e.Row, 10)
	}
	if e.Status != 0 {
		b = strconv.AppendInt(append(b, `,"status":`...), int64(e.Status), 10)
	}
	b = strconv.AppendInt(append(b, `,"total_ns":`...), e.LatencyNS, 10)
	return append(b, "}\n"...)
}

// appendText appends a text as a JSON string.
func appendText(b []byte, s string) []byte {
	for i := range len(s) {
		if c := s[i]; c < ' ' || c > '~' || c == '"' || c == '\\' {
			quoted, err := json.Marshal(s)
			if err != nil {
				return append(b, `""`...)
			}
			return append(b, quoted...)
		}
	}
	b = append(b, '"')
	b = append(b, s...)
	return append(b, '"')
}
