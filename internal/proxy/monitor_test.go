//go:build linux

package proxy

import (
	"context"
	"errors"
	"testing"

	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/testkit/testwait"
)

func TestMonitorTellsWhatAListenerMissed(t *testing.T) {
	m := monitor{listeners: map[*listener]struct{}{}}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	entered, proceed := make(chan struct{}), make(chan struct{})
	var got int
	var lost uint64
	ended := make(chan error, 1)
	go func() {
		ended <- m.Subscribe(ctx, func(_ *flows.ExplainedEvent, l uint64) error {
			got++
			if got == 1 {
				close(entered)
				<-proceed
			}
			lost += l
			if got == monitorBuffer+1 {
				return errors.New("enough")
			}
			return nil
		})
	}()
	testwait.True(t, "a listener", func() bool {
		m.mu.Lock()
		defer m.mu.Unlock()
		return len(m.listeners) > 0
	})
	publish := func(count int) {
		for range count {
			m.publish(new(flows.ExplainedEvent))
		}
	}
	publish(1)
	<-entered
	publish(monitorBuffer + 5) // the listener is busy, so five events are lost
	close(proceed)
	if err := <-ended; err == nil || err.Error() != "enough" {
		t.Fatal(err)
	}
	if lost != 5 {
		t.Errorf("told of %d lost events, want 5", lost)
	}
	publish(1) // the listener has ended
}
