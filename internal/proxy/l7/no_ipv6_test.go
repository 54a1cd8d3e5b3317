//go:build !unit

package l7

import (
	"errors"
	"runtime"
	"testing"
	"unsafe"

	"golang.org/x/sys/unix"
)

// loseIPv6 makes the calling thread see a kernel with ipv6.disable=1, which refuses IPv6 sockets.
func loseIPv6() error {
	const load, equals, answer = unix.BPF_LD | unix.BPF_W | unix.BPF_ABS, unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, unix.BPF_RET | unix.BPF_K
	const call, firstArgument = 0, 16 // offsets in struct seccomp_data
	filter := []unix.SockFilter{
		{Code: load, K: call},
		{Code: equals, K: unix.SYS_SOCKET, Jf: 3},
		{Code: load, K: firstArgument},
		{Code: equals, K: unix.AF_INET6, Jf: 1},
		{Code: answer, K: unix.SECCOMP_RET_ERRNO | uint32(unix.EAFNOSUPPORT)},
		{Code: answer, K: unix.SECCOMP_RET_ALLOW},
	}
	program := unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	_, _, errno := unix.Syscall(unix.SYS_PRCTL, unix.PR_SET_SECCOMP, unix.SECCOMP_MODE_FILTER, uintptr(unsafe.Pointer(&program)))
	if errno != 0 {
		return errno
	}
	return nil
}

func TestListensOnAKernelWithoutIPv6(t *testing.T) {
	t.Parallel()
	runtime.LockOSThread() // the thread ends with the test
	if err := errors.Join(unix.Unshare(unix.CLONE_NEWNET), loseIPv6()); err != nil {
		t.Fatal(err)
	}
	var p Proxy
	if err := p.listen(t.Context(), answerMarks[0]); err != nil || len(p.listeners) != 1 {
		t.Fatalf("%d listeners (%v), want one for IPv4", len(p.listeners), err)
	}
	if err := p.listeners[0].Close(); err != nil {
		t.Error(err)
	}
}
