package dataplane

import (
	"os"
	"testing"

	"github.com/cilium/ebpf/features"
	"sigs.k8s.io/yaml"
)

// kernelTellsMapMemory reports whether memlock is the memory that a map uses. Before Linux 6.4 it is the size of all rows
// that the map could have.
func kernelTellsMapMemory(t *testing.T) bool {
	t.Helper()
	version, err := features.LinuxVersionCode()
	if err != nil {
		t.Fatal(err)
	}
	return version >= 6<<16|4<<8
}

func TestMapsFitWhatTheChartRequests(t *testing.T) {
	if !kernelTellsMapMemory(t) {
		t.Skip("the kernel lacks a figure for the memory of a map")
	}
	text, err := os.ReadFile("../deploy/helm/varve/values.yaml")
	if err != nil {
		t.Fatal(err)
	}
	var values struct {
		BPF struct{ MemoryRequestMiB uint64 }
	}
	if err := yaml.Unmarshal(text, &values); err != nil {
		t.Fatal(err)
	}
	var bytes uint64
	for name, m := range newNode(t, nil).objs.Maps() {
		info, err := m.Info()
		if err != nil {
			t.Fatalf("map %s: %v", name, err)
		}
		size, _ := info.Memlock()
		bytes += size
	}
	if bytes == 0 || bytes>>20 >= values.BPF.MemoryRequestMiB {
		t.Errorf("empty maps take %d MiB, and the chart requests %d; raise bpf.memoryRequestMiB, and the reserve in internal/agent/gc",
			bytes>>20, values.BPF.MemoryRequestMiB)
	}
}
