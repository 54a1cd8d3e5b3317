package bpf

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"
)

// TestStackFitsOldKernels: the stack frames of a chain of calls must fit into 512 bytes.
// Linux before 6.8 rounds each frame up to 32 bytes (check_max_stack_depth in
// kernel/bpf/verifier.c), later kernels to 16. So loading the programs on a later kernel
// does not prove it.
func TestStackFitsOldKernels(t *testing.T) {
	for name, load := range objectFiles {
		t.Run(name, func(t *testing.T) {
			spec, err := load()
			if err != nil {
				t.Fatal(err)
			}
			adding := []string{"can_explain", "encrypts"}
			if name == "endpoint" { // at the uplinks, this setting only removes code
				adding = append(adding, "answers_denials")
			}
			for _, all := range adding {
				if v := spec.Variables[all]; v != nil {
					if err := v.Set(true); err != nil {
						t.Fatal(err)
					}
				}
			}
			stackFits(t, spec)
		})
	}
}

// objectFiles are all object files, by the name of their source.
var objectFiles = map[string]func() (*ebpf.CollectionSpec, error){"endpoint": loadEndpoint, "socket": loadSocket, "uplink": loadUplink, "sockops": loadSockops, "listener": loadListener, "probe": loadProbe, "netfilter": loadNetfilter}

func stackFits(t *testing.T, spec *ebpf.CollectionSpec) {
	const limit, unit = 512, 32
	for name, m := range spec.Maps {
		if !fixedSizeMaps[name] && m.Type != ebpf.RingBuf && m.Type != ebpf.SkStorage && name[0] != '.' {
			m.MaxEntries = 64
		}
	}
	c, err := ebpf.NewCollectionWithOptions(spec, ebpf.CollectionOptions{Programs: ebpf.ProgramOptions{LogLevel: ebpf.LogLevelStats}})
	if refused, ok := errors.AsType[*ebpf.VerifierError](err); ok {
		t.Fatalf("%v\n%s", err, strings.Join(refused.Log, "\n"))
	}
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	for name, p := range spec.Programs {
		t.Logf("%s: the verifier has %s", name, processedLine.FindString(c.Programs[name].VerifierLog))
		functions := functionsOf(p.Instructions)
		depths := stackDepths(t, c.Programs[name].VerifierLog)
		if len(depths) < len(functions) {
			// The verifier has removed a function that this program never calls, but does
			// not say which one. Add them all: no chain can need more.
			all := 0
			for _, d := range depths {
				all += (max(d, 1) + unit - 1) / unit * unit
			}
			if all > limit {
				t.Errorf("%s: the verifier reports %d functions, the object has %d", name, len(depths), len(functions))
			}
			continue
		}
		index := make(map[string]int)
		for i, f := range functions {
			index[f.name] = i
		}
		var deepest func(i int) (int, []string)
		deepest = func(i int) (most int, chain []string) {
			for _, callee := range functions[i].calls {
				if d, c := deepest(index[callee]); d > most {
					most, chain = d, c
				}
			}
			frame := (max(depths[i], 1) + unit - 1) / unit * unit
			return most + frame, append([]string{fmt.Sprintf("%s %d", functions[i].name, depths[i])}, chain...)
		}
		most, chain := deepest(0)
		t.Logf("%s: %d of %d bytes: %s", name, most, limit, strings.Join(chain, ", "))
		if most > limit {
			t.Errorf("%s: the stack needs %d bytes, Linux 6.1 allows %d: %s", name, most, limit, strings.Join(chain, ", "))
		}
	}
}

// Linux 6.12 allows a chain of 8 functions (MAX_CALL_FRAMES). Linux 7.3 loads longer ones.
func TestCallsFitOldKernels(t *testing.T) {
	const limit = 8
	for _, load := range objectFiles {
		spec, err := load()
		if err != nil {
			t.Fatal(err)
		}
		for name, p := range spec.Programs {
			calls := map[string][]string{}
			for _, f := range functionsOf(p.Instructions) {
				calls[f.name] = slices.Compact(slices.Sorted(slices.Values(f.calls)))
			}
			var follow func(chain ...string)
			follow = func(chain ...string) {
				if len(chain) > limit {
					t.Errorf("a chain of more than %d functions: %v", limit, chain)
					return
				}
				for _, callee := range calls[chain[len(chain)-1]] {
					follow(append(chain, callee)...)
				}
			}
			follow(name)
		}
	}
}

var processedLine = regexp.MustCompile(`processed \d+ insns`)

type function struct {
	name  string
	calls []string
}

// functionsOf splits a program into functions in the order of the verifier: first the
// program itself, then those that it calls.
func functionsOf(insns asm.Instructions) []function {
	var all []function
	for i := range insns {
		if name := insns[i].Symbol(); name != "" {
			all = append(all, function{name: name})
		}
		if insns[i].IsFunctionCall() {
			last := &all[len(all)-1]
			last.calls = append(last.calls, insns[i].Reference())
		}
	}
	return all
}

// Linux 7 reports each function on a line of its own, older kernels all depths on one line.
var (
	subprogLine = regexp.MustCompile(`(?m)^subprog \d+ .* stack (\d+)`)
	depthsLine  = regexp.MustCompile(`(?m)^stack depth ([0-9+]+)`)
)

func stackDepths(t *testing.T, log string) []int {
	t.Helper()
	var texts []string
	for _, m := range subprogLine.FindAllStringSubmatch(log, -1) {
		texts = append(texts, m[1])
	}
	if texts == nil {
		m := depthsLine.FindStringSubmatch(log)
		if m == nil {
			t.Fatalf("the verifier reports no stack depth: %.200s", log)
		}
		texts = strings.Split(m[1], "+")
	}
	var depths []int
	for _, s := range texts {
		n, err := strconv.Atoi(s)
		if err != nil {
			t.Fatal(err)
		}
		depths = append(depths, n)
	}
	return depths
}
