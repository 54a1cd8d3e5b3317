package server

import (
	"context"
	"errors"
	"testing"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
)

// `varve status`, /healthz and the metrics have the same results.
func TestHealthIsOne(t *testing.T) {
	full := errors.New("appends are refused: the disk is full")
	k := newKit(t, func(c *Config) {
		c.Checks = []Check{{Name: "appends", Run: func(context.Context) (string, error) { return "", full }}}
	})
	k.server.RunChecks(t.Context())
	health := k.server.Health()
	resp, err := k.Agent.Status(t.Context(), connect.NewRequest(&varvev1.StatusRequest{}))
	if err != nil {
		t.Fatal(err)
	}
	if len(resp.Msg.Checks) < 5 || len(health) != len(resp.Msg.Checks)+1 {
		t.Errorf("status has %d checks, health %d", len(resp.Msg.Checks), len(health))
	}
	for _, c := range resp.Msg.Checks {
		if told, known := health[c.Name]; !known || (told == nil) != c.Ok {
			t.Errorf("%s: status says %v (%s), health %v", c.Name, c.Ok, c.Message, told)
		}
	}
	if told := health["appends"]; told == nil || told.Error() != full.Error() {
		t.Errorf("appends: %v", told)
	}
}
