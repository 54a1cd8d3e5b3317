package agentcmd

import (
	"errors"
	"net"
	"net/http"
	"path/filepath"
	"testing"

	"github.com/spf13/cobra"
)

func TestDoctorSaysWhatTheAgentHasNotTold(t *testing.T) {
	dir := t.TempDir()
	path, file := filepath.Join(dir, "s"), filepath.Join(dir, "none.yaml")
	l, err := net.Listen("unix", path)
	if err != nil {
		t.Fatal(err)
	}
	server := &http.Server{Handler: http.NotFoundHandler()}
	go server.Serve(l)
	defer server.Close()
	s := addAgentSettings(file, new(cobra.Command))
	if err := errors.Join(s.set.Set("socket", path), s.set.Set("state-dir", dir)); err != nil {
		t.Fatal(err)
	}
	needs, err := machineNeeds(t.Context(), file, s)
	if err != nil || len(needs.Ranges) == 0 {
		t.Errorf("the ranges are %v, want those of the settings: %v", needs.Ranges, err)
	}
	if err := s.takeFrom(0); err != nil { // a process in another container
		t.Fatal(err)
	}
	if len(s.unseen) != 2 || s.unseen[0].Check != "ranges" || s.unseen[1].Check != "settings" {
		t.Errorf("the warnings are %v", s.unseen)
	}
}
