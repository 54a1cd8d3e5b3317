//go:build !unit

package l7

import (
	"context"
	"net/http"
	"testing"
)

func TestDrainEndsAConnectionAfterItsNextResponse(t *testing.T) {
	k := newKit(t, public, newServer(t, echo).Listener.Addr())
	client := &http.Client{Transport: &http.Transport{}}
	defer client.CloseIdleConnections()
	for _, drains := range []bool{false, true} {
		if drains {
			ended, cancel := context.WithCancel(t.Context())
			cancel()
			k.proxy.Drain(ended)
		}
		r, err := client.Get("http://" + k.at + "/public")
		if err != nil {
			t.Fatal(err)
		}
		r.Body.Close()
		if r.Close != drains {
			t.Errorf("drains: %t; status %d, closes: %t", drains, r.StatusCode, r.Close)
		}
	}
}
