package nodes

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"io"
	"net"
	"net/netip"
	"time"

	"github.com/varve-net/varve/cluster/port"
	"github.com/varve-net/varve/cluster/trust"
	"github.com/varve-net/varve/internal/x/greeting"
	"github.com/varve-net/varve/log"
)

const (
	// protocol is the ALPN name of a connection with one query and one response, in JSON.
	protocol        = "varve-twin"
	maxMessageBytes = 1024
	// probeTimeout is how long a machine may take to show that it runs. TCP repeats a lost SYN after one second.
	probeTimeout = 1500 * time.Millisecond
	// relayTimeout is how long a node may take to probe for another one.
	relayTimeout = 2 * probeTimeout
)

// errSlow says that a server has accepted the connection, but has not answered in time.
var errSlow = errors.New("the server does not answer")

type query struct {
	// Instance is that of the agent that looks for its duplicate. If it is empty, the caller wants only the callee's.
	Instance string `json:"instance,omitempty"`
	// From is the address of that agent, if a third node relays its query.
	From netip.Addr `json:"from,omitzero"`
}

// response is zero if the node has a release without the protocol.
type response struct {
	Instance string        `json:"instance"`
	Uptime   time.Duration `json:"uptime_ns"`
	// Duplicate is the "HOST:PORT" at which another machine runs as the caller's node.
	Duplicate string `json:"duplicate,omitempty"`
	// Epoch and Revision say when the callee's log has recorded the address of the caller's node.
	Epoch    uint64       `json:"epoch,omitempty"`
	Revision log.Revision `json:"revision,omitempty"`
}

// clientConfig is for queries to the node with an id. Older releases choose the API, and so still prove their id.
func clientConfig(credentials *trust.Credentials, id string) *tls.Config {
	config := credentials.Client(id)
	config.NextProtos = []string{protocol, port.API}
	return config
}

// call sends a query to exactly this address.
func call(ctx context.Context, config *tls.Config, address string, q query, timeout time.Duration) (r response, err error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	tcp, err := new(net.Dialer).DialContext(ctx, "tcp", address)
	if err != nil {
		return r, err
	}
	defer tcp.Close()
	defer func() {
		if err != nil && ctx.Err() != nil {
			err = errSlow
		}
	}()
	defer context.AfterFunc(ctx, func() { tcp.Close() })()
	secure := tls.Client(greeting.Skip(tcp), config)
	if err := secure.HandshakeContext(ctx); err != nil {
		return r, err
	}
	if secure.ConnectionState().NegotiatedProtocol != protocol {
		return r, nil
	}
	if err := json.NewEncoder(secure).Encode(q); err != nil {
		return r, err
	}
	err = receive(secure, &r)
	return r, err
}

// occupantOf interprets the result of a call for the agent with an instance.
func occupantOf(r response, err error, instance string) occupant {
	switch {
	case errors.Is(err, errSlow):
		return unclear
	case err != nil:
		return nobody
	case r.Instance == instance:
		return sameAgent
	}
	return otherAgent
}

func receive(from io.Reader, message any) error {
	return json.NewDecoder(io.LimitReader(from, maxMessageBytes)).Decode(message)
}

// twinHostOf returns the IP address in "HOST:PORT"; zero for a host name.
func twinHostOf(address string) netip.Addr {
	at, _ := netip.ParseAddrPort(address) // zero for a host name
	return at.Addr().Unmap().WithZone("")
}
