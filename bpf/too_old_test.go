package bpf

import (
	"errors"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"
	"github.com/cilium/ebpf/features"
)

// `make test-vm` also runs this test with a kernel that lacks the helper.
func TestKernelLoadsOrNamesItsLack(t *testing.T) {
	t.Parallel()
	const lack = "this kernel lacks the BPF helper bpf_check_mtu"
	isTooOld := features.HaveProgramHelper(ebpf.SchedCLS, asm.FnCheckMtu) != nil
	dir := filepath.Join(pinRoot, t.Name())
	o, err := Load(Options{PinDir: dir, MapSizes: smallSizes()})
	if err == nil {
		err = errors.Join(o.Close(), RemoveAll(dir))
	}
	switch {
	case isTooOld && (err == nil || !strings.Contains(err.Error(), lack)):
		t.Errorf("got %v, want %q", err, lack)
	case !isTooOld && err != nil:
		t.Error(err)
	}
}
