package bpf

import (
	"testing"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"
	"github.com/cilium/ebpf/btf"
)

// TestStepsReturnResults: a function that can drop or redirect a packet must return enum result. The compiler tells
// that type from the others in include/packet/result.h, but not from an int. Functions that are always inlined are not checked.
func TestStepsReturnResults(t *testing.T) {
	t.Parallel()
	steps := 0
	for object, load := range objectFiles {
		spec, err := load()
		if err != nil {
			t.Fatal(err)
		}
		for _, p := range spec.Programs {
			if p.Type != ebpf.SchedCLS {
				continue
			}
			returns := returnTypes(p.Instructions)
			var caller string
			for _, ins := range p.Instructions {
				if ins.Symbol() != "" {
					caller = ins.Symbol()
				}
				if !redirects(ins) && (!ins.IsFunctionCall() || returns[ins.Reference()] != "result") {
					continue
				}
				steps++
				if returns[caller] != "result" {
					t.Errorf("%s.c: %s must return enum result, because it has the instruction %v", object, caller, ins)
				}
			}
		}
	}
	if steps == 0 {
		t.Error("no function calls a step")
	}
}

// returnTypes returns the name of each function's return type.
func returnTypes(insns asm.Instructions) map[string]string {
	names := map[string]string{}
	for i := range insns {
		if f := btf.FuncMetadata(&insns[i]); f != nil {
			names[f.Name] = f.Type.(*btf.FuncProto).Return.TypeName()
		}
	}
	return names
}

func redirects(ins asm.Instruction) bool {
	helper := asm.BuiltinFunc(ins.Constant)
	isRedirect := helper == asm.FnRedirect || helper == asm.FnRedirectPeer || helper == asm.FnRedirectNeigh
	return ins.IsBuiltinCall() && isRedirect
}
