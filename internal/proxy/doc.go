// Package proxy enforces DNS and HTTP rules. The two proxies, dns and l7, run in one process of their own (process*.go), which outlives
// the agent. dnsclient*.go is the agent's side, and link has their messages.
//
// # A DNS response
//
// dns/relay/worker.go has sent a container's query to the server, and gets the response, which dns/wire reads. dns/batch.go writes its
// addresses to the BPF map fqdn, and to a backlog for the proxy's journal (ADR 120). Only then the container gets the response
// (dns/relay/held.go), so its first packet finds an open address. The agent follows the proxy (dnsclient_facts.go), and
// appends the event dns-changed.
//
// # Secrets
//
// If an HTTP rule names a secret, secrets.go reads it for the proxy. policy/http_mask.go keeps values out of flows, and
// internal/bugtool out of the bugtool's archive (ADR 162).
package proxy
