package events

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"connectrpc.com/connect"

	"github.com/varve-net/varve/internal/x/timing"
)

const (
	// windowHeader is the header with which a request turns on flow control. Its value is how many answers may be
	// unacknowledged.
	windowHeader = "Varve-Window"
	// ackPrefix begins the reply subject of such an answer. The numbers of the call and of the answer follow.
	ackPrefix = "varve.ack."
	// idleGap is the time between two answers from which a call counts as waiting for records, and not as working.
	idleGap = time.Millisecond
)

// call is a request that is being answered.
type call struct {
	number uint64
	inbox  string
	cancel context.CancelFunc
	window uint64        // 0: no flow control
	sent   uint64        // answers so far
	acked  atomic.Uint64 // the highest number of an answer that the client has acknowledged
	wake   chan struct{} // gets an element when acked changes
}

// publish handles a client's message: an acknowledgement, or a request.
func (c *conn) publish(ctx context.Context, op operation) {
	if numbers, ok := strings.CutPrefix(op.subject, ackPrefix); ok {
		c.acknowledge(numbers)
		return
	}
	streams, err := c.client.Method(op.subject)
	c.mu.Lock()
	heard := op.reply != "" && c.subscribed(op.reply)
	c.mu.Unlock()
	if !heard {
		c.sendError(fmt.Sprintf("Permissions Violation for Publish to %q: send only requests, with an inbox to which you have subscribed",
			op.subject))
		return
	}
	if err == nil {
		err = c.start(ctx, op, streams)
	}
	if err != nil && c.deliver(op.reply, "", NATSFailure(err)) == nil && streams {
		_ = c.deliver(op.reply, "", nil) // a broken connection also fails the next read
	}
}

// NATSFailure returns the answer for an error, in the form of the last line of a stream over HTTP.
func NATSFailure(err error) []byte {
	fields := map[string]string{"code": connect.CodeOf(err).String(), "message": messageOf(err)}
	b, _ := json.Marshal(map[string]any{"error": fields}) // strings never fail
	return b
}

// messageOf returns the text of an error without its code.
func messageOf(err error) string {
	if coded, ok := errors.AsType[*connect.Error](err); ok {
		return coded.Message()
	}
	return err.Error()
}

// start begins to answer a request. An empty message follows the last answer of a stream.
func (c *conn) start(ctx context.Context, op operation, streams bool) (err error) {
	x := &call{inbox: op.reply, wake: make(chan struct{}, 1)}
	if text, ok := op.header(windowHeader); ok {
		x.window, err = strconv.ParseUint(text, 10, 32)
		if err != nil || x.window == 0 {
			return connect.NewError(connect.CodeInvalidArgument, fmt.Errorf("%s: %.40q; want a number of messages, such as 256", windowHeader, text))
		}
	}
	select {
	case c.holder.calls <- struct{}{}:
	default:
		return connect.NewError(connect.CodeResourceExhausted,
			fmt.Errorf("this certificate has %d open requests at this node; unsubscribe from the inbox of one, or use another node", maxHolderCalls))
	}
	ctx, cancel := context.WithCancel(ctx)
	c.mu.Lock()
	c.lastCall++
	x.number, x.cancel = c.lastCall, cancel
	c.calls[x.number] = x
	c.mu.Unlock()
	c.running.Go(func() {
		defer cancel()
		c.answer(ctx, x, op)
		c.mu.Lock()
		delete(c.calls, x.number)
		c.mu.Unlock()
		<-c.holder.calls
		if streams {
			_ = c.deliver(x.inbox, "", nil) // a broken connection also fails the next read
		}
	})
	return nil
}

// answer runs a call.
func (c *conn) answer(ctx context.Context, x *call, op operation) {
	began := time.Now()
	c.client.Call(ctx, op.subject, op.payload, func(answer []byte) error {
		if took := time.Since(began); x.sent == 0 || took < idleGap {
			c.holder.worked(ctx, min(took, slice))
		}
		reply := ""
		x.sent++
		if x.window > 0 {
			// When ctx has ended, the call stops by itself, and its error must still reach the client.
			for x.sent-min(x.sent, x.acked.Load()) > x.window && ctx.Err() == nil {
				select {
				case <-x.wake:
				case <-ctx.Done():
				}
			}
			reply = fmt.Sprintf("%s%d.%d", ackPrefix, x.number, x.sent)
		}
		began = time.Now()
		return c.deliver(x.inbox, reply, answer)
	})
}

// acknowledge records that the client has handled an answer and all before it. It ignores calls that have ended.
func (c *conn) acknowledge(numbers string) {
	first, second, _ := strings.Cut(numbers, ".")
	which, _ := number(first)   // no call and no answer has the number 0
	answer, _ := number(second) // as for which
	c.mu.Lock()
	defer c.mu.Unlock()
	if x := c.calls[which]; x != nil && answer > x.acked.Load() {
		x.acked.Store(answer)
		timing.Wake(x.wake)
	}
}
