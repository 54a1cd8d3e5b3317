package bpf

import (
	"fmt"
	"os"
	"testing"

	"github.com/varve-net/varve/internal/testkit/testleak"
)

// pinRoot is a bpffs for the whole test run. Each test has its own directory on it.
var pinRoot string

func TestMain(m *testing.M) { os.Exit(run(m)) }

func run(m *testing.M) (code int) {
	dir, err := os.MkdirTemp("", "varve-bpf-")
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	defer os.RemoveAll(dir)
	if _, err := MountBPFFS(dir); err != nil {
		fmt.Fprintln(os.Stderr, "these tests load BPF programs, so they need root:", err)
		return 1
	}
	defer func() {
		if err := UnmountBPFFS(dir); err != nil {
			fmt.Fprintln(os.Stderr, err)
			code = 1
		}
	}()
	pinRoot = dir
	return testleak.Tests{M: m}.Run()
}
