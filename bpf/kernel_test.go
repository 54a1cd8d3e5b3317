package bpf

import (
	_ "embed"
	"maps"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/cilium/ebpf/btf"
)

// In an emulated machine, the test binary runs without its source folder.
//
//go:embed include/kernel/kernel.h
var header []byte

// TestKernelInterface compares include/kernel/kernel.h with the BTF of the running kernel: the
// numbers of helpers, constants, and the offset and size of each field that a program may
// read.
func TestKernelInterface(t *testing.T) {
	kernel, err := btf.LoadKernelSpec()
	if err != nil {
		t.Fatal(err)
	}
	numbers := map[string]int64{}
	for typ, err := range kernel.All() {
		if err != nil {
			t.Fatal(err)
		}
		if enum, ok := typ.(*btf.Enum); ok {
			for _, v := range enum.Values {
				numbers[v.Name] = int64(v.Value)
			}
		}
	}
	same := func(name, ours string) {
		n, err := strconv.ParseInt(ours, 10, 64)
		if err != nil {
			t.Errorf("%s: %v", name, err)
		}
		foreign, ok := numbers[name]
		if !ok && n < 0 {
			return // a 64-bit constant, which the BTF of older kernels does not contain
		}
		if !ok || foreign != n {
			t.Errorf("%s is %s in kernel.h, and %d in the kernel (known there: %v)", name, ours, foreign, ok)
		}
	}
	helpers := regexp.MustCompile(`(?m)^HELPER\((\d+), [^,]+, bpf_(\w+)`).FindAllSubmatch(header, -1)
	for _, m := range helpers {
		same("BPF_FUNC_"+string(m[2]), string(m[1]))
	}
	constants := regexp.MustCompile(`(?m)^(?:#define|\t)\s*(BPF_\w+) (?:= )?\(?(-?\d+)[UL]*(?: << (\d+))?`).FindAllSubmatch(header, -1)
	for _, m := range constants {
		n := string(m[2])
		if len(m[3]) > 0 {
			shift, err := strconv.Atoi(string(m[3]))
			if err != nil || n != "1" {
				t.Fatalf("%s: cannot read %s", m[1], m[0])
			}
			n = strconv.Itoa(1 << shift)
		}
		same(string(m[1]), n)
	}
	if len(helpers) != strings.Count(string(header), "\nHELPER(") || len(constants) != strings.Count(string(header), " BPF_")+strings.Count(string(header), "\tBPF_") {
		t.Errorf("only %d helpers and %d constants of kernel.h were understood", len(helpers), len(constants))
	}

	for _, m := range regexp.MustCompile(`(?ms)^struct (\w+) \{\n(.*?)^\};`).FindAllStringSubmatch(string(header), -1) {
		var foreign *btf.Struct
		if err := kernel.TypeByName(m[1], &foreign); err != nil {
			t.Fatalf("%s: %v", m[1], err)
		}
		want := map[string][2]int{}
		kernelFields(t, foreign.Members, 0, want)
		for name, at := range headerFields(t, m[2]) {
			if !strings.HasPrefix(name, "unused_") && want[name] != at {
				t.Errorf("%s.%s: offset and size %v in kernel.h, %v in the kernel", m[1], name, at, want[name])
			}
		}
	}
}

// kernelFields records the offset and size, in bytes, of each named field, including fields
// of nested structs.
func kernelFields(t *testing.T, members []btf.Member, base int, found map[string][2]int) {
	for _, m := range members {
		size, err := btf.Sizeof(m.Type)
		if err != nil {
			t.Fatal(err)
		}
		at := base + int(m.Offset.Bytes())
		found[m.Name] = [2]int{at, size}
		switch typ := btf.UnderlyingType(m.Type).(type) {
		case *btf.Struct:
			inner := map[string][2]int{}
			kernelFields(t, typ.Members, at, inner)
			for name, at := range inner {
				found[strings.TrimPrefix(m.Name+"."+name, ".")] = at
			}
		case *btf.Union:
			kernelFields(t, typ.Members, at, found)
		}
	}
}

// headerFields does the same for the body of a struct in kernel.h. Nested structs there are
// members of a union.
func headerFields(t *testing.T, body string) map[string][2]int {
	sizes := map[string]int{"__u8": 1, "__u16": 2, "__be16": 2, "__u32": 4, "__be32": 4, "__u64": 8}
	all, inner, at := map[string][2]int{}, map[string][2]int{}, 0
	for line := range strings.Lines(body) {
		line, _, _ = strings.Cut(strings.TrimSpace(line), ";")
		typ, names, _ := strings.Cut(line, " ")
		switch size := sizes[typ]; {
		case size > 0:
			for name := range strings.SplitSeq(names, ", ") {
				name, count, array := strings.Cut(strings.TrimSuffix(name, "]"), "[")
				length := size
				if array {
					n, err := strconv.Atoi(count)
					if err != nil {
						t.Fatal(err)
					}
					length *= n
				}
				inner[name] = [2]int{at, length}
				at += length
			}
		case typ == "struct" && strings.Contains(names, "*"):
			_, name, _ := strings.Cut(names, "*")
			at = (at + 7) &^ 7
			inner[name] = [2]int{at, 8}
			at += 8
		case typ == "}" && names != "":
			for name, at := range inner {
				all[names+"."+name] = at
			}
			inner, at = map[string][2]int{}, 0
		case line != "" && line != "union {" && line != "struct {" && line != "}":
			t.Fatalf("cannot read %q", line)
		}
	}
	maps.Copy(all, inner)
	return all
}
