package sockmap

import (
	"fmt"
	"os"
	"os/exec"
	"testing"

	"github.com/varve-net/varve/bpf/abi"
)

func TestMaySplice(t *testing.T) {
	sizeOf := func(pid int) int64 {
		t.Helper()
		f, err := os.Stat(fmt.Sprintf("/proc/%d/exe", pid))
		if err != nil {
			t.Fatal(err)
		}
		return f.Size()
	}
	if classify(os.Getpid(), sizeOf(os.Getpid())) != abi.ProgramSplices {
		t.Error("this test is a Go program, but was recognised as one that cannot call splice")
	}
	if classify(0, 0) != abi.ProgramUnknown {
		t.Error("a missing process was recognised as one that cannot call splice")
	}
	shell := exec.CommandContext(t.Context(), "bash", "-c", "echo; read line")
	in, err := shell.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	out, err := shell.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := shell.Start(); err != nil {
		t.Fatal(err)
	}
	if _, err := out.Read(make([]byte, 1)); err != nil { // it has loaded its libraries
		t.Fatal(err)
	}
	size := sizeOf(shell.Process.Pid)
	if classify(shell.Process.Pid, size) != abi.ProgramReads {
		t.Error("bash was recognised as a program that can call splice")
	}
	if classify(shell.Process.Pid, size+1) != abi.ProgramUnknown {
		t.Error("another program was recognised as one that cannot call splice")
	}
	in.Close()
	_ = shell.Wait()
}
