//go:build linux

package service

import (
	"errors"
	"log/slog"
	"testing"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/dataplane"
	"github.com/varve-net/varve/internal/kit/component"
	"github.com/varve-net/varve/internal/testkit/testlog"
	"github.com/varve-net/varve/projections"
)

// kernel has removed one backend in each round.
type kernel struct {
	BalancerKernel
	served   bool
	guarded  int
	attached []dataplane.ServiceSpec
	refuses  error
}

func (k *kernel) Serves() (bool, error)                   { return k.served, nil }
func (k *kernel) CheckCgroup(string, []string) error      { return nil }
func (k *kernel) ServesOwnSockets() bool                  { return false }
func (k *kernel) GuardNewInterfaces() error               { k.guarded++; return nil }
func (k *kernel) SetContainers(map[int]string) error      { return nil }
func (k *kernel) GoneBackends() ([]abi.BackendKey, error) { return make([]abi.BackendKey, 1), nil }
func (k *kernel) ServeServices(s dataplane.ServiceSpec) error {
	k.attached = append(k.attached, s)
	return k.refuses
}

func TestProgramsAreAttachedOnlyWhenNeeded(t *testing.T) {
	l, _ := testlog.Open(t)
	tables, err := projections.Build(l.View(), testlog.Node)
	if err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]struct {
		spec     *dataplane.ServiceSpec
		kernel   kernel
		attached int
	}{
		"another program serves":  {nil, kernel{served: true}, 1},
		"no service":              {&dataplane.ServiceSpec{}, kernel{}, 0},
		"an earlier agent served": {&dataplane.ServiceSpec{}, kernel{served: true}, 1},
		"masquerade, but refused": {&dataplane.ServiceSpec{Masquerade: true}, kernel{refuses: errors.ErrUnsupported}, 1},
	} {
		k := &c.kernel
		s := NewBalancer(BalancerConfig{Node: testlog.Node, Spec: c.spec, Kernel: k, View: l.View, Logger: slog.New(slog.DiscardHandler)})
		if err := s.Start(t.Context()); err != nil {
			t.Fatal(err)
		}
		for range 2 {
			s.Follow(t.Context(), component.Enforced{View: l.View(), Tables: tables})
			if err := s.Clean(); err != nil {
				t.Fatal(err)
			}
		}
		rightCalls := len(k.attached) == c.attached && (c.attached == 0 || k.attached[0].Beside == (c.spec == nil))
		if !rightCalls || !errors.Is(s.Err(), k.refuses) || len(<-s.gone) != 2 {
			t.Errorf("%s: attached %+v, %v", name, k.attached, s.Err())
		}
		if k.guarded != 1 {
			t.Errorf("%s: the guard of an earlier agent was checked %d times, want once", name, k.guarded)
		}
	}
}

func TestLargeClustersAreReadLessOften(t *testing.T) {
	for _, c := range []struct {
		rows, intervals int
		failed          error
	}{{0, 1, nil}, {999, 1, nil}, {20_000, 21, nil}, {20_000, 1, errors.ErrUnsupported}} {
		s := &Balancer{rows: c.rows, refuseErr: c.failed}
		if !s.isDue(c.intervals) || (c.intervals > 1 && s.isDue(c.intervals-1)) {
			t.Errorf("%+v: the next try is not due after so many intervals", c)
		}
	}
}
