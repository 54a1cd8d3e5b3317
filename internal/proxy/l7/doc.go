// Package l7 is the proxy for HTTP requests and TLS server names. It is used if a policy allows only some
// requests (rules.http, serverNames). The BPF programs redirect connections to it. It connects to the server
// with the client's address, judges each request by the same maps as the programs, and passes on allowed
// requests byte for byte. docs/policy/http.md describes its behaviour, and ADR 35 has the reasons for its design.
package l7
