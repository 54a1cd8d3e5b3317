// Package sockprobe finds out by experiment how this kernel treats data that goes from socket to socket.
package sockprobe

import (
	"errors"
	"fmt"
	"os"
	"runtime"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// Result has an error for each kind of receiver that the kernel treats in another way than TCP does. A trial that
// could not run also gives an error, so nil is a proof.
type Result struct {
	// Splice is about receivers that call splice(2), and Blocking about those that wait in recv(2). FIONREAD is about
	// those that ask how much data waits.
	Splice, Blocking, FIONREAD error
}

// Run makes the trials. It takes some milliseconds, and needs a network namespace for itself, whose loopback is up.
func Run() Result {
	r, err := newRedirect()
	if err != nil {
		return Result{err, err, err}
	}
	defer r.close()
	return run(r.join)
}

// run makes the trials with connections that join has prepared.
func run(join func(connection) error) Result {
	r := Result{
		Splice:   try(join, reader{"splice", unix.SYS_SPLICE, spliceSome, false}),
		Blocking: try(join, reader{"recv", unix.SYS_RECVFROM, receiveSome, false}),
		FIONREAD: count(join),
	}
	if r.Blocking == nil {
		r.Blocking = try(join, reader{"MSG_WAITALL", unix.SYS_RECVFROM, receiveAll, true})
	}
	return r
}

// count checks that FIONREAD counts a byte that came from socket to socket.
func count(join func(connection) error) error {
	c, err := connect()
	if err != nil {
		return err
	}
	defer c.close()
	if err := errors.Join(join(c), c.send("a")); err != nil {
		return err
	}
	for err = unix.EINTR; errors.Is(err, unix.EINTR); { // a packet may still be on its way
		_, err = unix.Poll([]unix.PollFd{{Fd: int32(c.receiver), Events: unix.POLLIN}}, int(patience.Milliseconds()))
	}
	if n, err := unix.IoctlGetInt(c.receiver, unix.SIOCINQ); err != nil || n != 1 {
		return errors.Join(errors.New("FIONREAD misses data"), err)
	}
	return nil
}

// reader is a way to read from a socket that blocks.
type reader struct {
	name string
	call int // the system call in which it waits
	read func(socket int, into []byte) (int, error)
	all  bool // one call must return all data; a signal would end it, also with TCP
}

// signal stands for a signal among the messages of a trial.
const signal = ""

// try returns the first difference from TCP. A message of one byte goes from socket to socket, and a longer one through
// the network stack. The reader finds some of them waiting, and has to wait for the others.
func try(join func(connection) error, r reader) error {
	later := []string{signal, "d", "ee", signal, "ff", "g"}
	if r.all {
		later = []string{"d", "ee", "f"}
	}
	for _, waiting := range [][]string{{"a", "bb"}, {"cc"}, {}} {
		c, err := connect()
		if err != nil {
			return err
		}
		if err := join(c); err != nil {
			c.close()
			return err
		}
		err = trial(c, r, waiting, later)
		c.close()
		if err != nil {
			return fmt.Errorf("%s %w", r.name, err)
		}
	}
	return nil
}

func trial(c connection, r reader, waiting, later []string) error {
	for _, message := range waiting {
		if err := c.send(message); err != nil {
			return err
		}
	}
	t, err := startThread(func() error { return r.expect(c.receiver, strings.Join(waiting, "")+strings.Join(later, "")) })
	if err != nil {
		return err
	}
	defer func() {
		_ = unix.Shutdown(c.receiver, unix.SHUT_RDWR) // ends a read that still waits
		<-t.done
		_ = t.call.Close()
	}()
	for _, message := range later {
		if err := t.awaitCall(r.call, c.receiver); err != nil {
			return err
		}
		if message == signal {
			err = unix.Tgkill(os.Getpid(), t.id, unix.SIGURG) // Go handles it with SA_RESTART
		} else {
			err = c.send(message)
		}
		if err != nil {
			return err
		}
	}
	select {
	case <-t.done:
		return t.err
	case <-time.After(patience):
		return errors.New("gets no data")
	}
}

// expect reads want from a socket.
func (r reader) expect(socket int, want string) error {
	for into := make([]byte, len(want)); want != ""; {
		n, err := r.read(socket, into[:len(want)])
		switch {
		case errors.Is(err, unix.EAGAIN):
			return errors.New("fails with EAGAIN instead of waiting")
		case err != nil:
			return fmt.Errorf("fails: %w", err)
		case n == 0 || string(into[:n]) != want[:n]:
			return errors.New("misses data")
		case r.all && n < len(want):
			return errors.New("returns too early")
		}
		want = want[n:]
	}
	return nil
}

func receiveSome(socket int, into []byte) (int, error) {
	n, _, err := unix.Recvfrom(socket, into, 0)
	return n, err
}

func receiveAll(socket int, into []byte) (int, error) {
	n, _, err := unix.Recvfrom(socket, into, unix.MSG_WAITALL)
	return n, err
}

func spliceSome(socket int, into []byte) (int, error) {
	var pipe [2]int
	if err := unix.Pipe2(pipe[:], unix.O_CLOEXEC); err != nil {
		return 0, err
	}
	defer func() { _, _ = unix.Close(pipe[0]), unix.Close(pipe[1]) }()
	if n, err := unix.Splice(socket, nil, pipe[1], nil, len(into), 0); n <= 0 {
		return 0, err
	}
	return unix.Read(pipe[0], into)
}

// patience is how long a trial waits for the reader. On a machine that stalls for longer, an exclusion stays.
const patience = 5 * time.Second

// thread runs a reader.
type thread struct {
	id   int
	call *os.File // says in which system call it sleeps
	done chan struct{}
	err  error // valid after done
}

func startThread(read func() error) (*thread, error) {
	t, started := &thread{done: make(chan struct{})}, make(chan error)
	go func() {
		defer close(t.done)
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		var err error
		t.id = unix.Gettid()
		t.call, err = os.Open("/proc/thread-self/syscall")
		if started <- err; err == nil {
			t.err = read()
		}
	}()
	return t, <-started
}

// awaitCall waits until the thread sleeps in a system call on a socket. A message that came earlier would prove
// nothing about waiting.
func (t *thread) awaitCall(call, socket int) error {
	want, text := fmt.Sprintf("%d %#x ", call, socket), make([]byte, 32)
	for limit := time.After(patience); ; {
		if n, _ := t.call.ReadAt(text, 0); strings.HasPrefix(string(text[:n]), want) { // a short read ends with io.EOF
			return nil
		}
		select {
		case <-t.done:
			return t.err // never nil, since a message is still missing
		case <-limit:
			return errors.New("does not wait")
		case <-time.After(100 * time.Microsecond):
		}
	}
}
