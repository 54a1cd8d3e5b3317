package l7

import (
	"io"
	"os"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// transfer receives or sends on a connection's socket with a raw system call, which Go's scheduler does not
// see. The call never blocks, but sending takes tens of microseconds. With a normal call, the scheduler would
// then start another thread: on a machine with one processor, that costs two switches for each request.
type transfer struct {
	call  uintptr // SYS_RECVFROM or SYS_SENDTO
	b     []byte
	n     int // transferred bytes of b
	errno syscall.Errno
	try   func(fd uintptr) bool // for syscall.RawConn; a field, so that it is not allocated for each call
}

// start sets the next transfer.
func (t *transfer) start(b []byte) { t.b, t.n, t.errno = b, 0, 0 }

// some transfers as many bytes as possible without waiting. It returns false if the caller has to wait for
// the socket.
func (t *transfer) some(fd uintptr) bool {
	for {
		rest := t.b[t.n:]
		n, _, errno := unix.RawSyscall6(t.call, fd, uintptr(unsafe.Pointer(&rest[0])), uintptr(len(rest)), unix.MSG_DONTWAIT|unix.MSG_NOSIGNAL, 0, 0)
		switch errno {
		case 0:
			t.n += int(n)
			return true
		case unix.EINTR:
		case unix.EAGAIN:
			return false
		default:
			t.errno = errno
			return true
		}
	}
}

func (t *transfer) all(fd uintptr) bool {
	for t.n < len(t.b) && t.errno == 0 {
		if !t.some(fd) {
			return false
		}
	}
	return true
}

// Read implements io.Reader. Only one goroutine at a time may call it.
func (s *stream) Read(b []byte) (int, error) {
	if len(b) == 0 {
		return 0, nil
	}
	s.in.start(b)
	switch err := s.raw.Read(s.in.try); {
	case err != nil:
		return 0, err
	case s.in.errno != 0:
		return 0, os.NewSyscallError("recvfrom", s.in.errno)
	case s.in.n == 0:
		return 0, io.EOF
	}
	return s.in.n, nil
}

// Write implements io.Writer. Only one goroutine at a time may call it.
func (s *stream) Write(b []byte) (int, error) {
	s.out.start(b)
	err := s.raw.Write(s.out.try)
	if err == nil && s.out.errno != 0 {
		err = os.NewSyscallError("sendto", s.out.errno)
	}
	return s.out.n, err
}
