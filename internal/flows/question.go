package flows

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/miekg/dns"
)

// QueryTypeName returns the type of a DNS question as in zone files: "AAAA", or "TYPE999" (RFC 3597).
func (r *Request) QueryTypeName() string {
	if name, ok := dns.TypeToString[r.QueryType]; ok {
		return name
	}
	return fmt.Sprintf("TYPE%d", r.QueryType)
}

// RCodeName returns the code of a DNS answer as dig shows it: "NXDOMAIN".
func (r *Request) RCodeName() string {
	if name, ok := dns.RcodeToString[int(r.RCode)]; ok {
		return name
	}
	return fmt.Sprintf("RCODE%d", r.RCode)
}

// Kind returns "http", "tls" or "dns", as filters name them, or "" for a flow of packets.
func (r *Request) Kind() string {
	if r.Protocol == "" || r.Protocol == "tls" || r.IsDNS() {
		return r.Protocol
	}
	return "http"
}

// DNSQueryFilter selects DNS questions by their names.
type DNSQueryFilter []*regexp.Regexp

// NewDNSQueryFilter takes regular expressions for a part of the name. As for Hubble's clients, the name ends with a dot.
func NewDNSQueryFilter(patterns []string) (f DNSQueryFilter, err error) {
	for _, text := range patterns {
		pattern, err := regexp.Compile(text)
		if err != nil {
			return nil, fmt.Errorf("query %q: %w", text, err)
		}
		f = append(f, pattern)
	}
	return f, nil
}

// Match reports whether r is a DNS question that one of the expressions matches.
func (f DNSQueryFilter) Match(r *Request) bool {
	return r.IsDNS() && slices.ContainsFunc(f, func(p *regexp.Regexp) bool { return p.MatchString(strings.TrimSuffix(r.Host, ".") + ".") })
}
