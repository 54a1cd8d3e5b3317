package port

import (
	"context"
	"crypto/tls"
)

// guard tells machines apart that claim to be the same node (ADR 126).
type guard interface {
	// Introduce may add ALPN names to the configuration for a connection to a node.
	Introduce(config *tls.Config, id, address string)
	// Choose returns the ALPN name of a connection that is only for the guard, or "".
	Choose(*tls.ClientHelloInfo) string
	// Admit reports whether the port may use a connection of an authenticated peer, which has offered these ALPN names.
	// If replaces is true, the port first closes that peer's other connections.
	Admit(ctx context.Context, c *tls.Conn, id string, offered []string) (ok, replaces bool)
}

// noGuard admits all peers.
type noGuard struct{}

func (noGuard) Introduce(*tls.Config, string, string) {}

func (noGuard) Choose(*tls.ClientHelloInfo) string { return "" }

func (noGuard) Admit(context.Context, *tls.Conn, string, []string) (ok, replaces bool) {
	return true, false
}

// admit asks the guard about a peer of this cluster.
func (p *Port) admit(secure *tls.Conn, id string, offered []string) bool {
	ok, replaces := p.guard.Admit(p.open, secure, id, offered)
	if replaces {
		p.Drop(id)
	}
	return ok
}
