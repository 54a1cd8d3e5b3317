package events

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
	"time"
)

// conn is the connection of one client. Clients know an error by the first words of its -ERR line, which are
// therefore those of nats-server.
type conn struct {
	socket  net.Conn
	client  NATSClient
	holder  *holder
	verbose bool           // the client wants +OK for each operation
	running sync.WaitGroup // the calls

	writing sync.Mutex

	mu            sync.Mutex
	subscriptions map[string]*subscription // by sid
	calls         map[uint64]*call         // by number
	lastCall      uint64
}

type subscription struct {
	subject   string
	delivered uint64
	limit     uint64 // it ends after this many messages; 0: never
}

// serve serves a connection until the client leaves, its certificate becomes invalid, or ctx ends.
func serve(ctx context.Context, socket net.Conn, client NATSClient, all *holders) {
	c := &conn{socket: socket, client: client, subscriptions: map[string]*subscription{}, calls: map[uint64]*call{}}
	defer socket.Close()
	ctx, end := context.WithCancelCause(ctx)
	defer end(nil)
	context.AfterFunc(ctx, func() {
		_ = socket.SetReadDeadline(time.Now())                 // these fail only if the connection is closed
		_ = socket.SetWriteDeadline(time.Now().Add(closeTime)) // as above
	})
	r := bufio.NewReaderSize(socket, maxLine)
	late := time.AfterFunc(connectTime, func() { end(nil) })
	defer late.Stop()
	if !c.connect(r) {
		return
	}
	if err := client.Check(); err != nil {
		c.refuse(r, "Authorization Violation: "+messageOf(err))
		return
	}
	var err error
	c.holder, err = all.add(client.ID())
	if err != nil {
		c.refuse(r, "Maximum Connections Exceeded: "+err.Error())
		return
	}
	defer all.remove(client.ID())
	late.Stop()

	var invalid error
	c.running.Go(func() {
		invalid = c.watch(ctx)
		if invalid != nil {
			end(invalid)
		}
	})
	for err == nil {
		var op operation
		op, err = readOperation(r)
		if err == nil {
			err = c.handle(ctx, op)
		}
	}
	end(nil)
	c.running.Wait() // each call tells the client why it ends
	if invalid != nil {
		c.sendError("User Authentication Revoked: " + messageOf(invalid))
	} else if errors.Is(err, errProtocol) {
		c.sendError(err.Error())
	}
}

// connect reads the client's first operation, and reports whether it is CONNECT.
func (c *conn) connect(r *bufio.Reader) bool {
	var options struct{ Verbose bool }
	op, err := readOperation(r)
	if err != nil || op.name != "CONNECT" || json.Unmarshal([]byte(op.options), &options) != nil {
		c.sendError("expected CONNECT of a NATS client; an HTTP client must send its request at once, or use ALPN")
		return false
	}
	c.verbose = options.Verbose
	return c.confirm() == nil
}

// refuse answers the PING that follows CONNECT with an error. Closing with unread bytes would reset the connection, and
// the client might never read the error.
func (c *conn) refuse(r *bufio.Reader, why string) {
	c.sendError(why)
	_, _ = readOperation(r) // the connection is closed anyway
}

// watch returns an error when the client's certificate becomes invalid, or nil when ctx ends.
func (c *conn) watch(ctx context.Context) error {
	ticker := time.NewTicker(checkInterval)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-ticker.C:
			if err := c.client.Check(); err != nil {
				return err
			}
		}
	}
}

// handle carries out an operation. An error ends the connection.
func (c *conn) handle(ctx context.Context, op operation) error {
	switch op.name {
	case "PING":
		return c.write([]byte("PONG\r\n"))
	case "PONG":
		return nil
	case "SUB":
		if why := c.subscribe(op); why != "" {
			c.sendError(why)
			return nil
		}
	case "UNSUB":
		c.unsubscribe(op)
	case "PUB":
		c.publish(ctx, op)
	}
	return c.confirm()
}

// subscribe returns why it refuses the subscription, or "".
func (c *conn) subscribe(op operation) string {
	if strings.HasPrefix(op.subject, "varve.") {
		return fmt.Sprintf(
			"Permissions Violation for Subscription to %q: subscribe to an inbox, and send a request to varve.v1.LogService.Subscribe", op.subject,
		)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.subscriptions) == maxSubscriptions {
		return fmt.Sprintf("Maximum Subscriptions Exceeded: this connection has %d subscriptions; end one, or open another connection",
			maxSubscriptions)
	}
	c.subscriptions[op.sid] = &subscription{subject: op.subject}
	return ""
}

func (c *conn) unsubscribe(op operation) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if s := c.subscriptions[op.sid]; s != nil {
		s.limit = op.limit
		if s.delivered >= s.limit {
			c.remove(op.sid)
		}
	}
}

// remove removes a subscription, and ends the calls whose answers nobody would get. The caller holds mu.
func (c *conn) remove(sid string) {
	delete(c.subscriptions, sid)
	for _, x := range c.calls {
		if !c.subscribed(x.inbox) {
			x.cancel()
		}
	}
}

// subscribed reports whether the client gets messages to an inbox. The caller holds mu.
func (c *conn) subscribed(inbox string) bool {
	for _, s := range c.subscriptions {
		if matches(s.subject, inbox) {
			return true
		}
	}
	return false
}

// deliver sends a message to each subscription that matches the inbox. reply may be empty.
func (c *conn) deliver(inbox, reply string, payload []byte) error {
	if reply != "" {
		reply += " "
	}
	var sids []string
	c.mu.Lock()
	for sid, s := range c.subscriptions {
		if matches(s.subject, inbox) {
			sids = append(sids, sid)
			s.delivered++
			if s.delivered == s.limit {
				c.remove(sid)
			}
		}
	}
	c.mu.Unlock()
	for _, sid := range sids {
		if err := c.write(fmt.Appendf(nil, "MSG %s %s %s%d\r\n%s\r\n", inbox, sid, reply, len(payload), payload)); err != nil {
			return err
		}
	}
	return nil
}

// confirm sends +OK if the client wants it.
func (c *conn) confirm() error {
	if !c.verbose {
		return nil
	}
	return c.write([]byte("+OK\r\n"))
}

func (c *conn) sendError(text string) {
	_ = c.write([]byte("-ERR '" + strings.Join(strings.Fields(text), " ") + "'\r\n")) // a broken connection also fails the next read
}

// write blocks while the client does not read. Nothing is queued.
func (c *conn) write(b []byte) error {
	c.writing.Lock()
	defer c.writing.Unlock()
	_, err := c.socket.Write(b)
	return err
}
