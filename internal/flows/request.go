package flows

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// ProtocolDNS is the protocol of a [Request] that is a DNS question.
const ProtocolDNS = "dns"

// Request is an HTTP request, the beginning of a TLS connection, or a DNS question.
type Request struct {
	Protocol string // "http/1.1", "http/2", "tls", "dns"; empty: this is no request
	Method   string
	Path     string // without its query
	Host     string // or the server name in TLS, or the name in a DNS question without its last dot
	Status   uint16 // of the response; 0: no response
	Rule     string // the rule that allowed the request
	Problem  string
	// QueryType is the type of a DNS question, and RCode the code of its answer.
	QueryType, RCode uint16
	// Query says whether an HTTP request had a query string. Its text is not recorded.
	Query Query
}

// Query says whether an HTTP request had a query string. The zero Query: it is not known, as in older records.
type Query uint8

// The numbers are stored in files, so they must never change.
const (
	WithoutQuery Query = 1
	WithQuery    Query = 2
)

// IsDNS reports whether the request is a DNS question.
func (r *Request) IsDNS() bool { return r.Protocol == ProtocolDNS }

// String returns the request as people write it: "GET api.example.com/orders".
func (r *Request) String() string {
	if r.Method == "" {
		return strings.TrimSpace(r.Protocol + " " + r.Host)
	}
	return r.Method + " " + r.Host + r.Path
}

// RequestFilter selects requests. A request must meet one term of each kind that has terms.
// A filter with terms never selects a flow of packets.
type RequestFilter struct {
	methods  []string
	paths    []*regexp.Regexp
	statuses []string
}

// statusTerm matches a status, or its first digits with a plus.
var statusTerm = regexp.MustCompile(`^[1-9](\d\d|\d?\+)$`)

// NewRequestFilter takes the terms in the syntax of Hubble's clients: methods in upper or
// lower case, regular expressions for a part of the path, and statuses like "404" or "5+".
func NewRequestFilter(methods, paths, statuses []string) (*RequestFilter, error) {
	f := &RequestFilter{methods: methods, statuses: statuses}
	for _, p := range paths {
		path, err := regexp.Compile(p)
		if err != nil {
			return nil, fmt.Errorf("path %q: %w", p, err)
		}
		f.paths = append(f.paths, path)
	}
	for _, s := range statuses {
		if !statusTerm.MatchString(s) {
			return nil, fmt.Errorf("status %q: write one like 404, or 5+ for all that begin with 5", s)
		}
	}
	return f, nil
}

// Match reports whether the filter selects a request.
func (f *RequestFilter) Match(r *Request) bool {
	status := strconv.Itoa(int(r.Status))
	return (len(f.methods) == 0 || slices.ContainsFunc(f.methods, func(m string) bool { return strings.EqualFold(m, r.Method) })) &&
		(len(f.paths) == 0 || r.Path != "" && slices.ContainsFunc(f.paths, func(p *regexp.Regexp) bool { return p.MatchString(r.Path) })) &&
		(len(f.statuses) == 0 || slices.ContainsFunc(f.statuses, func(s string) bool {
			begin, more := strings.CutSuffix(s, "+")
			return s == status || more && r.Status != 0 && strings.HasPrefix(status, begin)
		}))
}
