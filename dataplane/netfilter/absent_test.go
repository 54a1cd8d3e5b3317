package netfilter

import (
	"errors"
	"fmt"
	"testing"

	"golang.org/x/sys/unix"
)

// TestAbsent: a kernel without nftables needs no rules, unless they are to masquerade.
func TestAbsent(t *testing.T) {
	s := newSpace(t)
	// The kernel's answer without its modules. The first is for nfnetlink, the second for nf_tables.
	for _, answer := range []error{unix.EPROTONOSUPPORT, unix.EINVAL} {
		s.getGeneration = func() (uint32, error) { return 0, fmt.Errorf("nftables: %w", answer) }
		testAbsent(t, s)
	}
}

func testAbsent(t *testing.T, s *space) {
	if _, err := s.Ensure(config); !errors.Is(err, ErrNoMasquerade) {
		t.Errorf("nobody masquerades, and Ensure returns %v", err)
	}
	if _, err := s.Report(); !errors.Is(err, ErrNoMasquerade) {
		t.Errorf("nobody masquerades, and Report returns %v", err)
	}
	byPrograms := config
	byPrograms.ByPrograms = 1000
	changed, err := s.Ensure(byPrograms)
	if err != nil || len(changed) > 0 {
		t.Errorf("programs masquerade, and Ensure returns %q, %v", changed, err)
	}
	_, reported := s.Report()
	found, finding := s.Find(config)
	ipv4, ipv6, listing := s.ForeignForwardChains(config)
	idle, others, looking := s.EmptyChains()
	overuse, sharing := s.EnforceShares()
	if err := errors.Join(reported, finding, listing, looking, sharing, s.Remove(config)); err != nil {
		t.Error(err)
	}
	if n := len(found) + len(ipv4) + len(ipv6) + len(idle) + others + len(overuse); n > 0 {
		t.Errorf("there is none, and this is found: %q %q %q %q %d %v", found, ipv4, ipv6, idle, others, overuse)
	}
}
