package server

import (
	"net"
	"path/filepath"
	"strings"
	"testing"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/api/serving"
)

func TestListenRefusesASocketInUse(t *testing.T) {
	path := filepath.Join(t.TempDir(), "s")
	l, err := net.Listen("unix", path)
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	if _, err := serving.Bind(path, "", ""); err == nil || !strings.Contains(err.Error(), "another agent answers") {
		t.Fatalf("got %v", err)
	}
}

func TestListenReplacesADeadSocket(t *testing.T) {
	path := filepath.Join(t.TempDir(), "s")
	l, err := net.ListenUnix("unix", &net.UnixAddr{Name: path})
	if err != nil {
		t.Fatal(err)
	}
	l.SetUnlinkOnClose(false)
	l.Close()
	l2, err := serving.Bind(path, "", "")
	if err != nil {
		t.Fatal(err)
	}
	l2.Close()
}

func TestStatusTellsDifferences(t *testing.T) {
	k := newKit(t)
	resp, err := k.Agent.Status(t.Context(), connect.NewRequest(&varvev1.StatusRequest{Verify: true}))
	if err != nil {
		t.Fatal(err)
	}
	s := resp.Msg
	if len(s.Differences) != 1 || s.Differences[0].Kind != "missing" {
		t.Errorf("differences: %v", s.Differences)
	}
	for _, c := range s.Checks {
		if c.Ok != (c.Name != "kernel") {
			t.Errorf("check %s: ok is %t: %s", c.Name, c.Ok, c.Message)
		}
	}
}
