package events

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"time"
)

// The code in natsapi*.go answers requests of NATS clients with calls of the API (ADR 99). It speaks the client protocol of
// NATS, but is no broker: a message never passes from one connection to another. So a client sees only the answers to
// its own requests, and a slow client blocks only its own calls.

const (
	maxConnections       = 512     // of a node
	maxHolderConnections = 32      // of one certificate at a node
	maxHolderCalls       = 64      // that one certificate runs at a node at the same time
	maxSubscriptions     = 64      // of a connection
	maxPayload           = 1 << 20 // bytes of a request; greeting.Line tells clients
	maxLine              = 4096    // bytes of a line of the protocol, as in nats-server

	// connectTime is how long a client may take for CONNECT.
	connectTime = 15 * time.Second
	// checkInterval is how often a connection's certificate is checked.
	checkInterval = time.Second
	// closeTime is how long a client gets to read why its connection ends.
	closeTime = 2 * time.Second
)

// NATSClient is the authenticated other side of a connection.
type NATSClient interface {
	// ID names the certificate. Its connections share the limits.
	ID() string
	// Check returns an error if the certificate is not valid now.
	Check() error
	// Method returns nil if clients may publish to the subject. streams says that the method has several answers.
	Method(subject string) (streams bool, err error)
	// Call calls a method, and passes each answer to send, also a failure. It returns when the call or ctx ends, or when
	// send fails.
	Call(ctx context.Context, subject string, request []byte, send func([]byte) error)
}

// ServeNATS serves the connections of a listener until ctx ends, and then closes them. The clients must have got INFO.
// When ctx ends, the contexts of all calls end with the cause stopping.
func ServeNATS(ctx context.Context, l net.Listener, stopping error, identify func(net.Conn) NATSClient) error {
	var running sync.WaitGroup
	defer running.Wait()
	serving, end := context.WithCancelCause(context.WithoutCancel(ctx))
	defer end(stopping)
	defer context.AfterFunc(ctx, func() { l.Close() })()
	all := &holders{byID: map[string]*holder{}}
	for {
		c, err := l.Accept()
		if errors.Is(err, net.ErrClosed) {
			return nil
		}
		if err != nil {
			return fmt.Errorf("nats: %w", err)
		}
		running.Go(func() { serve(serving, c, identify(c), all) })
	}
}
