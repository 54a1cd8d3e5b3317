package bpf

import (
	"errors"
	"strings"
	"testing"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"
)

func TestOneSentenceForWhatAKernelLacks(t *testing.T) {
	t.Parallel()
	for want, first := range map[string]asm.Instruction{
		"this kernel lacks the BPF helper bpf_redirect_peer,":          asm.FnRedirectPeer.Call(), // socket filters do not have it
		"this kernel's verifier refuses varve's BPF code (program one": asm.Mov.Reg(asm.R0, asm.R5),
	} {
		_, err := loadCollection(&ebpf.CollectionSpec{Programs: map[string]*ebpf.ProgramSpec{
			"one": {Type: ebpf.SocketFilter, License: "GPL", Instructions: asm.Instructions{first, asm.Return()}},
		}}, ebpf.CollectionOptions{})
		_, hasLog := errors.AsType[*ebpf.VerifierError](err)
		if !hasLog || !strings.HasPrefix(err.Error(), want) || strings.Contains(err.Error(), "\n") {
			t.Errorf("got %q, want one line that begins with %q, and the log inside", err, want)
		}
	}
}
