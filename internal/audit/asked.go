package audit

import (
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/policy"
)

// Asked returns the fields Request, ServerName and DNSName of a question about a recorded request. At most one of them
// is set, and none for a flow of packets. The record has neither queries nor headers. If a rule needs them, the
// answer may differ from the recorded verdict.
func Asked(r *flows.Request) (request *policy.HTTPRequest, serverName, dnsName string) {
	switch {
	case r.IsDNS():
		return nil, "", r.Host
	case r.Method != "":
		return &policy.HTTPRequest{Method: r.Method, Path: r.Path, Host: r.Host, Header: func(string) []string { return nil }}, "", ""
	}
	return nil, r.Host, ""
}
