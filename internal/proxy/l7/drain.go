package l7

import (
	"context"
	"time"

	"github.com/varve-net/varve/internal/x/timing"
)

// idleAfter is how long Drain waits before it closes idle connections. That can cross a request, which then fails. So
// busy connections get time to end after a response.
const idleAfter = 5 * time.Second

// Drain asks HTTP clients to use new connections: with "Connection: close" or GOAWAY, or by closing an idle connection.
// Requests that have begun go on. It returns when ctx ends.
func (p *Proxy) Drain(ctx context.Context) {
	p.draining.Store(true)
	timing.Sleep(ctx, idleAfter)
	for range timing.Every(ctx, checkEvery) {
		p.each(func(c *conn) {
			if leave := c.closeGracefully.Load(); leave != nil && ctx.Err() == nil {
				(*leave)()
			}
		})
	}
}
