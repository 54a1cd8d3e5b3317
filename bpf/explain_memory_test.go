package bpf

import (
	"errors"
	"strings"
	"testing"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"
)

func TestAFullCgroupIsNotBlamedOnTheVerifier(t *testing.T) {
	err := explain(&ebpf.CollectionSpec{}, &ebpf.VerifierError{Cause: unix.ENOMEM, Log: []string{"processed 1 insns"}})
	if !errors.Is(err, unix.ENOMEM) || !strings.Contains(err.Error(), "raise its limit") {
		t.Errorf("got %q, want the remedy for a full cgroup", err)
	}
}
