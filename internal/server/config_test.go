package server

import (
	"context"
	"sync/atomic"
	"testing"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
)

func TestSomeLinesRunOnlyForStatus(t *testing.T) {
	var runs atomic.Int32
	k := newKit(t, func(c *Config) {
		c.StatusOnly = []Check{{Name: "objects", Run: func(context.Context) (string, error) { runs.Add(1); return "one is ignored", nil }}}
	})
	k.server.RunChecks(t.Context())
	if _, ok := k.server.Health()["objects"]; ok || runs.Load() != 0 {
		t.Errorf("the line is part of the health: %t, and ran %d times", ok, runs.Load())
	}
	resp, err := k.Agent.Status(t.Context(), connect.NewRequest(&varvev1.StatusRequest{}))
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range resp.Msg.Checks {
		if c.Name == "objects" && c.Message == "one is ignored" {
			return
		}
	}
	t.Errorf("status lacks the line: %v", resp.Msg.Checks)
}

func TestConfigMayChangeUntilTheFirstCall(t *testing.T) {
	s := New(newKit(t).server.Config)
	s.Checks = []Check{{Name: "late", Run: func(context.Context) (string, error) { return "ok", nil }}}
	s.RunChecks(t.Context())
	if _, ok := s.Health()["late"]; !ok {
		t.Errorf("the checks are %v, without the one that was set after New", s.Health())
	}
}
