package raftlog

import (
	"errors"
	"os"
	"testing"

	"github.com/varve-net/varve/internal/testkit/testleak"
	"github.com/varve-net/varve/log"
)

// TestMain is also the writer of TestKill, if its environment says so.
func TestMain(m *testing.M) {
	if dir := os.Getenv(writerEnv); dir != "" {
		os.Exit(writer(dir, os.Getenv(writerRoundEnv)))
	}
	os.Exit(testleak.Tests{M: m}.Run())
}

// A Raft that has stopped accepts some requests, and never answers them. TestMain finds a goroutine that still waits.
func TestNobodyWaitsForAStoppedRaft(t *testing.T) {
	l := open(t, testConfig(t.TempDir()))
	r := l.currentRaft()
	if err := l.Close(t.Context()); err != nil {
		t.Fatal(err)
	}
	for range 64 { // Raft chooses at random whether it accepts one
		if err := l.await(t.Context(), r.LeadershipTransfer()); !errors.Is(err, log.ErrClosed) {
			t.Fatalf("got %v, want ErrClosed", err)
		}
	}
}
