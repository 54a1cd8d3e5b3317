//go:build !unit

package l7

import (
	"fmt"
	"io"
	"net/http"
	"sync/atomic"
	"testing"
	"time"
)

// leaving is a policy that stops to select a container during the test.
type leaving struct {
	fixed
	now atomic.Bool
}

func (l *leaving) Rule(key rulingKey) *Ruling {
	out := *l.fixed.Rule(key)
	out.draining = l.now.Load()
	return &out
}

// When no policy selects a container any more, its connections must end between two requests, so that no
// request fails.
func TestLeave(t *testing.T) {
	for _, second := range []bool{false, true} {
		t.Run(fmt.Sprint("HTTP/2: ", second), func(t *testing.T) {
			k := newKit(t, public, newServer(t, echo).Listener.Addr())
			rule := &leaving{fixed: k.proxy.policy.(fixed)}
			k.proxy.mu.Lock() // as the code that accepts connections does
			k.proxy.policy = rule
			k.proxy.mu.Unlock()
			protocols := new(http.Protocols)
			protocols.SetHTTP1(!second)
			protocols.SetUnencryptedHTTP2(second)
			transport := &http.Transport{Protocols: protocols}
			defer transport.CloseIdleConnections()
			get := func() {
				t.Helper()
				r, err := (&http.Client{Transport: transport}).Get("http://" + k.at + "/public")
				if err != nil {
					t.Fatal(err)
				}
				defer r.Body.Close()
				if _, err := io.Copy(io.Discard, r.Body); err != nil || r.StatusCode != http.StatusOK {
					t.Fatalf("status %d, %v", r.StatusCode, err)
				}
			}
			connections := func() int {
				k.proxy.mu.Lock()
				defer k.proxy.mu.Unlock()
				return len(k.proxy.conns)
			}
			get()
			get()
			if n := connections(); n != 1 {
				t.Fatalf("%d connections for two requests", n)
			}
			rule.now.Store(true)
			for end := time.Now().Add(time.Minute); connections() < 4; {
				k.proxy.each((*conn).check)
				get()
				if time.Now().After(end) {
					t.Fatal("a connection does not end")
				}
			}
		})
	}
}
