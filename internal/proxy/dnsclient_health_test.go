//go:build linux

package proxy

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/varve-net/varve/internal/proxy/link"
)

// moody is a proxy that returns err from each call.
type moody struct {
	fakeProxy
	err error
}

func (m *moody) Status(context.Context) (link.Status, error) { return m.status, m.err }

func TestDNSHealth(t *testing.T) {
	now := time.Unix(1e9, 0)
	proxy := &moody{}
	h := newDNSHealth(t.TempDir(), proxy)
	h.now, h.answered = func() time.Time { return now }, now
	want := func(text string) {
		t.Helper()
		h.ask(t.Context())
		if err := h.Err(); text == "" && err != nil || text != "" && (err == nil || !strings.Contains(err.Error(), text)) {
			t.Errorf("got %v, want %q", err, text)
		}
	}
	want("")
	proxy.status.Err = "no space left"
	want("refuses new answers: no space left")
	proxy.status.Err = ""
	want("")

	proxy.err = errors.New("connection refused")
	now = now.Add(unhealthyAfter)
	want("") // one restart does not make the check fail
	now = now.Add(time.Second)
	want("has not answered for 6s: connection refused")
	if err := link.NoteFailure(h.dir, errors.New("map fqdn: key too big")); err != nil {
		t.Fatal(err)
	}
	want("has not answered for 6s: map fqdn: key too big")

	proxy.err = nil
	for range healthEnds {
		want("")
		h.ended(errors.New("exit status 1"))
	}
	want("keeps ending, 3 times within 1m0s: map fqdn: key too big")
	now = now.Add(healthWindow + time.Second)
	want("")
}
