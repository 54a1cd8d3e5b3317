package component

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/varve-net/varve/bpf/datapath"
)

// able has all abilities, and notes each call.
type able struct {
	name  string
	calls *[]string
	err   error
}

func (a able) note(what string) error {
	*a.calls = append(*a.calls, what+" "+a.name)
	return a.err
}

func (a able) Run(ctx context.Context) error    { <-ctx.Done(); return nil }
func (a able) Start(context.Context) error      { return a.note("start") }
func (a able) Follow(context.Context, Enforced) { _ = a.note("follow") }
func (a able) Clean() error                     { return a.note("clean") }
func (a able) Close() error                     { return a.note("close") }
func (a able) Checks() []Check                  { return []Check{{Name: a.name}} }
func (a able) Repair(context.Context) ([]datapath.Drift, error) {
	return []datapath.Drift{{Object: a.name}}, a.note("repair")
}

func TestAbilitiesAreCalledInOrder(t *testing.T) {
	var calls []string
	var s Set
	err := s.Start(t.Context(), able{name: "a", calls: &calls}, If(false, able{name: "off", calls: &calls}), Status("plain", nil))
	if err != nil {
		t.Fatal(err)
	}
	s.Add(able{name: "b", calls: &calls})
	failure := errors.New("a part fails")
	s.Add(Func(func(context.Context) error { return failure }))
	if err := s.Run(t.Context(), func() { s.Follow(t.Context(), Enforced{}) }); !errors.Is(err, failure) {
		t.Errorf("Run returns %v", err)
	}
	if err := s.Close(); err != nil {
		t.Error(err)
	}
	if got, want := strings.Join(calls, ", "), "start a, start b, follow a, follow b, close b, close a"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	if checks := s.Checks(); len(checks) != 3 || checks[0].Name != "a" || checks[1].Name != "plain" {
		t.Errorf("checks: %v", checks)
	}
}

// Only a failed start keeps the later parts from being called.
func TestAFailingPartStopsNoOther(t *testing.T) {
	var calls []string
	var s Set
	failure := errors.New("a part fails")
	started := s.Start(t.Context(), able{"a", &calls, failure}, able{"b", &calls, nil})
	found, repaired := s.Repair(t.Context())
	for _, err := range []error{started, repaired, s.Clean(), s.Close()} {
		if !errors.Is(err, failure) {
			t.Errorf("got %v", err)
		}
	}
	got, want := strings.Join(calls, ", "), "start a, repair a, repair b, clean a, clean b, close b, close a"
	if got != want || len(found) != 2 {
		t.Errorf("got %s and %v, want %s", got, found, want)
	}
}
