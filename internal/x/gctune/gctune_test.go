package gctune

import (
	"math"
	"os"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"strconv"
	"strings"
	"testing"

	"github.com/moby/sys/mountinfo"

	"github.com/varve-net/varve/internal/testkit/testwait"
)

const mib = 1 << 20

func TestSettings(t *testing.T) {
	agent := Policy{Percent: 50, LeastGarbage: 64 * mib}
	for _, c := range []struct {
		name              string
		policy            Policy
		live, free, limit int64 // in MiB; -1: no limit
		percent           int
	}{
		{"small heap", agent, 8, -1, -1, 400},
		{"middle heap", agent, 64, -1, -1, 100},
		{"large heap", agent, 400, -1, -1, 50},
		{"half of the room", agent, 64, 132, 94 + 50, 100},
		{"too little room for the code", agent, 64, 27, 94 - 5, 100},
		{"full cgroup", agent, 64, 0, 74 + 8, 100},
		{"start", Policy{FirstHeap: 96 * mib}, 8, -1, 96, -1},
		{"start before the maps", Policy{FirstHeap: 96 * mib, Reserve: 192 * mib}, 8, 240, 38 + 8, -1},
		{"soft limit", Policy{Percent: 100, SoftLimit: 512 * mib}, 300, 4096, 512, 100},
		{"heap above the soft limit", Policy{Percent: 100, SoftLimit: 512 * mib}, 800, -1, 810 + 100, 100},
	} {
		free, want := c.free*mib, c.limit*mib
		if c.free < 0 {
			free = unlimited
		}
		if c.limit < 0 {
			want = math.MaxInt64
		}
		percent, limit := c.policy.settings(memory{live: c.live * mib, unused: 20 * mib, total: (c.live + 30) * mib}, free)
		if percent != c.percent || limit != want {
			t.Errorf("%s: GOGC %d and %d MiB, want %d and %d", c.name, percent, limit/mib, c.percent, want/mib)
		}
	}
}

// tree writes files below a new folder. PID in a text stands for this process.
func tree(t *testing.T, files map[string]string) string {
	t.Helper()
	root := t.TempDir()
	for name, text := range files {
		path := filepath.Join(root, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(strings.ReplaceAll(text, "PID", strconv.Itoa(os.Getpid()))+"\n"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return root
}

func TestFreeMemoryOfCgroups(t *testing.T) {
	const none = "9223372036854771712"
	root := tree(t, map[string]string{
		"v2/cgroup.procs": "1", "v2/other/c/cgroup.procs": "2", "v2/other/c/memory.max": "1",
		"v2/pod/memory.max": "1000", "v2/pod/memory.current": "900",
		"v2/pod/memory.stat":    "file 700\nactive_file 100\ninactive_file 200\nslab_reclaimable 5",
		"v2/pod/c/cgroup.procs": "3\nPID", "v2/pod/c/memory.max": "max", "v2/pod/c/memory.high": "800", "v2/pod/c/memory.current": "100",
		"v2/free/in/cgroup.procs": "", "v2/free/in/it/cgroup.procs": "PID", "v2/free/in/it/memory.max": "max",
		"v1/memory.limit_in_bytes": none, "v1/a/memory.limit_in_bytes": "500", "v1/a/memory.usage_in_bytes": "450",
		"v1/a/b/cgroup.procs": "PID", "v1/a/b/memory.limit_in_bytes": none, "v1/a/b/memory.usage_in_bytes": "300",
		"v1/a/b/memory.stat": "hierarchical_memory_limit 500\ninactive_file 1\ntotal_inactive_file 20",
	})
	mount := func(kind, inside, point string) *mountinfo.Info {
		return &mountinfo.Info{FSType: kind, Root: inside, Mountpoint: filepath.Join(root, point)}
	}
	v1, v2, own := mount("cgroup", "/", "v1"), mount("cgroup2", "/", "v2"), mount("cgroup2", "/", "v2/pod/c")
	for _, c := range []struct {
		name, membership string
		mounts           []*mountinfo.Info
		want             int64
	}{
		{"a parent's limit", "0::/pod/c\n", []*mountinfo.Info{v2}, 405},
		{"no limit", "0::/free/in/it\n", []*mountinfo.Info{v2}, unlimited},
		{"a namespace", "0::/\n", []*mountinfo.Info{own}, 700},
		{"a namespace with the host's mount", "0::/\n", []*mountinfo.Info{own, mount("cgroup2", "/../..", "v2")}, 405},
		{"v1 beside v2", "4:memory:/a/b\n0::/pod/c\n", []*mountinfo.Info{v2, mount("cgroup", "/", "cpu"), v1}, 50},
		{"v1 with a hidden parent", "4:cpu,memory:/a/b\n", []*mountinfo.Info{mount("cgroup", "/a/b", "v1/a/b")}, 220},
		{"the mount of another cgroup", "0::/pod/c\n", []*mountinfo.Info{mount("cgroup2", "/other", "v2/other")}, unlimited},
		{"no mount", "0::/pod/c\n", nil, unlimited},
	} {
		got := int64(unlimited)
		for _, dir := range cgroupDirs(c.membership, c.mounts, os.Getpid()) {
			got = min(got, freeIn(dir))
		}
		if got != c.want {
			t.Errorf("%s: %d bytes are free, want %d", c.name, got, c.want)
		}
	}
}

func inForce() (percent, limit int64) {
	s := []metrics.Sample{{Name: "/gc/gogc:percent"}, {Name: "/gc/gomemlimit:bytes"}}
	metrics.Read(s)
	return int64(s[0].Value.Uint64()), int64(s[1].Value.Uint64())
}

func TestCollectionsTuneUnlessTheUserHasChosen(t *testing.T) {
	t.Setenv("GOGC", "")
	t.Setenv("GOMEMLIMIT", "")
	Set(Policy{Percent: 50, LeastGarbage: 16 * mib})
	heap := make([]byte, 64*mib)
	testwait.True(t, "GOGC follows the heap", func() bool {
		runtime.GC()
		percent, _ := inForce()
		return percent == 50
	})
	runtime.KeepAlive(heap)

	t.Setenv("GOGC", "77")
	t.Setenv("GOMEMLIMIT", "1GiB")
	tuner.Lock() // a cleanup may still run
	debug.SetGCPercent(77)
	debug.SetMemoryLimit(1 << 30)
	tuner.Unlock()
	Set(Policy{Percent: 200, FirstHeap: 96 * mib, SoftLimit: 100 * mib})
	if percent, limit := inForce(); percent != 77 || limit != 1<<30 {
		t.Errorf("GOGC is %d, and GOMEMLIMIT %d; want those of the environment", percent, limit)
	}
}
