//go:build guest

package bpf

import (
	"strings"
	"testing"
)

func TestATooOldKernelGetsOneSentence(t *testing.T) {
	_, err := Load(Options{PinDir: "/sys/fs/bpf/too-old", MapSizes: smallSizes()})
	const want = "this kernel lacks the BPF helper bpf_check_mtu"
	if err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("got %v, want %q", err, want)
	}
}
