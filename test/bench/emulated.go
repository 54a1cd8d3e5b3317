package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"time"

	"github.com/varve-net/varve/test/vm/guest"
)

// The metrics of an emulated machine. Its clock advances by one nanosecond for each instruction.
const (
	emulatedRR      = "TCP_RR, instructions"
	emulatedCRR     = "TCP_CRR, instructions"
	emulatedStream  = "stream, instructions per KiB"
	emulatedLatency = "instructions of a transaction"
)

// The columns of the ways of runLocal.
const withNetfilter, withoutNetfilter = "with netfilter", "without netfilter"

// runEmulated compares the ways of runLocal in emulated machines. Their kernel has IPVLAN, and can unload netfilter.
// Each column has a machine. They run at the same time, since a busy host does not change a count of instructions.
func runEmulated(ctx context.Context, p *plan, out sink) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	vm := exec.CommandContext(ctx, "go", "run", "./test/vm", "-kernels", "trixie", "-bench", self, "-varve", p.varve)
	if p.small {
		vm.Args = append(vm.Args, "-columns", withNetfilter+","+encryptedColumn, "-run", "^(bridge|varve, IPVLAN|"+kernelESP+"|"+varveESP+")$")
	}
	vm.Stderr = p.progress
	text, err := vm.Output()
	if err != nil {
		return fmt.Errorf("the emulated machines: %w", err)
	}
	for line := range bytes.Lines(text) {
		var r Results
		if err := json.Unmarshal(line, &r); err != nil {
			return fmt.Errorf("results of an emulated machine: %w", err)
		}
		out.results.Machine.Versions["emulated Linux"] = r.Machine.Kernel
		out.results.Series = append(out.results.Series, r.Series...)
	}
	return nil
}

// guestCommand is the part of runEmulated that runs in a machine. Its arguments are a regular expression and a column.
// If the first is not empty, it measures only the ways that match it, once.
func guestCommand(ctx context.Context, args []string, stdout, stderr io.Writer) (err error) {
	if len(args) != 2 {
		return errors.New("usage: bench guest WAYS COLUMN")
	}
	p := &plan{varve: "/bin/varve", rounds: headlineRounds, length: 50 * time.Millisecond, progress: stderr}
	if p.small = args[0] != ""; p.small {
		p.rounds = 1
		if p.ways, err = regexp.Compile(args[0]); err != nil {
			return err
		}
	}
	var r Results
	if r.Machine, err = thisMachine(os.TempDir()); err != nil {
		return err
	}
	out := sink{results: &r, section: "emulated"}
	switch args[1] {
	case withNetfilter:
		err = p.countWays(ctx, true, out)
	case encryptedColumn:
		err = p.countEncrypted(ctx, out)
	case withoutNetfilter:
		if err = guest.RemoveNetfilter(); err == nil {
			err = p.countWays(ctx, false, out)
		}
	default:
		err = fmt.Errorf("there is no column %q; give %q, %q or %q", args[1], withNetfilter, withoutNetfilter, encryptedColumn)
	}
	if err != nil {
		return err
	}
	return json.NewEncoder(stdout).Encode(r)
}

// countWays measures all ways that the kernel can do. The instructions of all processes count,
// including those of agents, so only one path exists at a time.
func (p *plan) countWays(ctx context.Context, netfilter bool, out sink) (err error) {
	if p.dir, err = os.MkdirTemp("", "bench-"); err != nil {
		return err
	}
	defer os.RemoveAll(p.dir)
	const byBPF = "--enable-bpf-masquerade"
	column, ways := withNetfilter, p.localWays()
	if !netfilter {
		column = withoutNetfilter
		ways = slices.DeleteFunc(p.localWays(byBPF), func(w way) bool { return w.name == "ipt" || w.name == "nft" })
	}
	ways = append(ways, varveWays("varve, IPVLAN", &path{name: "ipvlan", label: "varve, IPVLAN",
		setup: p.varveLocal(byBPF, "--routing-mode=native", "--datapath-mode=ipvlan", "--ipvlan-master-device=eth0")})...)
	ways = slices.DeleteFunc(ways, func(w way) bool { return p.small && !p.ways.MatchString(w.label) })
	for _, pt := range pathsOf(ways) {
		down, err := setUp(ctx, []*path{pt})
		for _, w := range ways {
			if w.path == pt && err == nil {
				p.say("%s: %s", column, w.label)
				err = p.countWay(ctx, w, column, netfilter, out)
			}
		}
		down()
		if err != nil {
			return err
		}
	}
	return nil
}

// countWay measures a way in several rounds. Periodic work of an agent spoils one of them at most, so the median
// leaves it out.
func (p *plan) countWay(ctx context.Context, w way, column string, percentiles bool, out sink) error {
	modes := []struct {
		mode, metric string
		unit         float64 // divided by Traffic.PerSecond, it gives nanoseconds
	}{{"rr", emulatedRR, 1e9}, {"crr", emulatedCRR, 1e9}, {"stream", emulatedStream, 8 << 10}}
	few := min(p.rounds, otherRounds)
	for _, m := range slices.Concat(slices.Repeat(modes, few), slices.Repeat(modes[:1], p.rounds-few)) {
		t, err := p.measureWay(ctx, w, m.mode)
		if err != nil {
			return err
		}
		out.add(m.metric, column, w.label, m.unit/t.PerSecond)
		for i, us := range t.Microseconds {
			if percentiles {
				out.add(emulatedLatency, latencies[i].name, w.label, 1000*us)
			}
		}
	}
	return p.checkAccelerated(ctx, []way{w})
}
