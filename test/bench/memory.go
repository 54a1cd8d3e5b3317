package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/cilium/ebpf"
)

// processesOf returns the arguments of the processes of a cgroup by their ids, without this one. A new child shares the
// memory of its parent until it runs its own program, so processes with the same arguments count once.
func processesOf(cgroup string) (map[int][]string, error) {
	pids, err := os.ReadFile(filepath.Join(cgroup, "cgroup.procs"))
	if err != nil {
		return nil, err
	}
	all, seen := map[int][]string{}, map[string]bool{}
	for text := range strings.FieldsSeq(string(pids)) {
		pid, err := strconv.Atoi(text)
		if err != nil {
			return nil, err
		}
		if args, ended := os.ReadFile("/proc/" + text + "/cmdline"); ended == nil && pid != os.Getpid() && !seen[string(args)] {
			all[pid], seen[string(args)] = strings.Split(string(args), "\x00"), true
		}
	}
	return all, nil
}

// procNumber returns the number after a key in a file of /proc; 0 if it has none, or the process has ended.
func procNumber(file, key string) (n int) {
	text, _ := os.ReadFile(file) // the process may have ended
	if _, value, ok := strings.Cut(string(text), "\n"+key+":"); ok {
		_, _ = fmt.Sscan(value, &n) // n stays 0
	}
	return n
}

// proportionalMiB returns the memory of processes. A page that several processes share counts in parts, so once.
func proportionalMiB(processes map[int][]string) float64 {
	kB := 0
	for pid := range processes {
		kB += procNumber(fmt.Sprintf("/proc/%d/smaps_rollup", pid), "Pss")
	}
	return float64(kB) / 1024
}

// mapsMiB returns the memory of the BPF maps that the processes of a cgroup have open, or that their programs use.
func mapsMiB(cgroup string) (float64, error) {
	processes, err := processesOf(cgroup)
	if err != nil {
		return 0, err
	}
	var ids []ebpf.MapID
	for pid := range processes {
		files, _ := filepath.Glob(fmt.Sprintf("/proc/%d/fdinfo/*", pid)) // fails only for a bad pattern
		for _, file := range files {
			if id := procNumber(file, "map_id"); id != 0 {
				ids = append(ids, ebpf.MapID(id))
			}
			if id := procNumber(file, "prog_id"); id != 0 {
				used, err := mapsOfProgram(ebpf.ProgramID(id))
				if err != nil && !errors.Is(err, os.ErrNotExist) {
					return 0, err
				}
				ids = append(ids, used...)
			}
		}
	}
	slices.Sort(ids)
	bytes := 0
	for _, id := range slices.Compact(ids) {
		m, err := ebpf.NewMapFromID(id)
		if errors.Is(err, os.ErrNotExist) {
			continue
		} else if err != nil {
			return 0, err
		}
		bytes += procNumber(fmt.Sprint("/proc/self/fdinfo/", m.FD()), "memlock")
		m.Close()
	}
	return float64(bytes) / (1 << 20), nil
}

func mapsOfProgram(id ebpf.ProgramID) ([]ebpf.MapID, error) {
	p, err := ebpf.NewProgramFromID(id)
	if err != nil {
		return nil, err
	}
	defer p.Close()
	info, err := p.Info()
	if err != nil {
		return nil, err
	}
	ids, _ := info.MapIDs()
	return ids, nil
}

// samples is what a cgroup's processes have shown over some time.
type samples struct {
	highestMiB float64
	// listed has the times at which `nft list sets` was running.
	listed []time.Time
}

const sampleEvery = 50 * time.Millisecond

// sample looks at a cgroup until the caller calls end, and then once more.
func sample(ctx context.Context, cgroup string) (end func() (samples, error)) {
	ctx, cancel := context.WithCancel(ctx)
	var s samples
	done := make(chan error, 1)
	go func() {
		tick := time.NewTicker(sampleEvery) //testwait:other it takes samples until the end
		defer tick.Stop()
		for ctx.Err() == nil {
			select {
			case <-ctx.Done():
			case <-tick.C:
			}
			processes, err := processesOf(cgroup)
			if err != nil {
				done <- err
				return
			}
			s.highestMiB = max(s.highestMiB, proportionalMiB(processes))
			for _, args := range processes {
				if filepath.Base(args[0]) == "nft" && slices.Contains(args, "list") && slices.Contains(args, "sets") {
					s.listed = append(s.listed, time.Now())
				}
			}
		}
		done <- nil
	}()
	return sync.OnceValues(func() (samples, error) {
		cancel()
		err := <-done
		return s, err
	})
}

// listingBefore estimates how long `nft list sets` has run before a time.
func (s samples) listingBefore(end time.Time) time.Duration {
	n, _ := slices.BinarySearchFunc(s.listed, end, time.Time.Compare)
	return time.Duration(n) * sampleEvery
}
