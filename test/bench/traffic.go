package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"net/netip"
	"os"
	"runtime"
	"slices"
	"strings"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// Traffic is what one run between two namespaces measured.
type Traffic struct {
	PerSecond float64 `json:"per_second"` // transactions per second; for a stream, Gbit/s
	// Microseconds are the times of transactions at each percentile in latencies.
	Microseconds []float64 `json:"microseconds,omitempty"`
}

// latencies are the percentiles that are reported.
var latencies = []struct {
	name     string
	quantile float64
}{{"p50", 0.5}, {"p90", 0.9}, {"p99", 0.99}, {"p99.9", 0.999}}

const trafficPort = 7000

// call makes a raw system call. All sockets here block and belong to one thread. Otherwise Go's scheduler and poller
// would take most of the measured time.
func call(trap, a, b, c, d, e, f uintptr) (int, error) {
	for {
		r, _, errno := unix.RawSyscall6(trap, a, b, c, d, e, f)
		if errno == unix.EINTR {
			continue
		}
		if errno != 0 {
			return -1, errno
		}
		return int(r), nil
	}
}

func send(fd int, b []byte) error {
	for len(b) > 0 {
		n, err := call(unix.SYS_SENDTO, uintptr(fd), uintptr(unsafe.Pointer(&b[0])), uintptr(len(b)), unix.MSG_NOSIGNAL, 0, 0)
		if err != nil {
			return err
		}
		b = b[n:]
	}
	return nil
}

func recv(fd int, b []byte) (int, error) {
	return call(unix.SYS_RECVFROM, uintptr(fd), uintptr(unsafe.Pointer(&b[0])), uintptr(len(b)), 0, 0, 0)
}

// trafficCommand is one end of a connection. With -serve it echoes what it gets, or reads a stream. Without -serve it is
// the client, and measures.
func trafficCommand(_ context.Context, args []string, stdout, stderr io.Writer) error {
	fs := flag.NewFlagSet("traffic", flag.ContinueOnError)
	fs.SetOutput(stderr)
	serve := fs.Bool("serve", false, "be the server")
	mode := fs.String("mode", "", "rr, crr, udp, stream, tuples")
	to := fs.String("to", "", "the server's address, or the path of its Unix socket")
	seconds := fs.Float64("seconds", 1, "how long to measure")
	passes := fs.Int("passes", 1, "for the mode tuples: packets for each flow")
	first := fs.Int64("first", 0, "when the first turn begins, in nanoseconds since 1970")
	every := fs.Duration("every", 0, "time from one turn to the next (default: measure without pauses)")
	if err := fs.Parse(args); err != nil {
		return err
	}
	clock := &turns{next: time.Unix(0, *first), every: *every}
	runtime.LockOSThread()
	if strings.HasPrefix(*to, "/") {
		at := &unix.SockaddrUnix{Name: *to}
		if *serve {
			return serveTraffic(*mode, at, stdout)
		}
		return tellTraffic(*mode, at, *seconds, clock, stdout)
	}
	if *serve {
		return serveTraffic(*mode, &unix.SockaddrInet4{Port: trafficPort}, stdout)
	}
	addr, err := netip.ParseAddr(*to)
	if err != nil {
		return err
	}
	if *mode == "tuples" {
		t, err := sendTuples(unix.SockaddrInet4{Addr: addr.As4()}, *passes)
		if err != nil {
			return fmt.Errorf("tuples: %w", err)
		}
		return json.NewEncoder(stdout).Encode(t)
	}
	return tellTraffic(*mode, &unix.SockaddrInet4{Port: trafficPort, Addr: addr.As4()}, *seconds, clock, stdout)
}

func tellTraffic(mode string, to unix.Sockaddr, seconds float64, clock *turns, stdout io.Writer) error {
	t, err := measureTraffic(mode, to, time.Duration(seconds*float64(time.Second)), clock)
	if err != nil {
		return fmt.Errorf("%s: %w", mode, err)
	}
	return json.NewEncoder(stdout).Encode(t)
}

func familyOf(a unix.Sockaddr) int {
	if _, ok := a.(*unix.SockaddrUnix); ok {
		return unix.AF_UNIX
	}
	return unix.AF_INET
}

func serveTraffic(mode string, at unix.Sockaddr, stdout io.Writer) error {
	if mode == "tuples" {
		if err := bindTuples(); err != nil {
			return err
		}
		fmt.Fprintln(stdout, readyLine)
		select {}
	}
	kind := unix.SOCK_STREAM
	if mode == "udp" {
		kind = unix.SOCK_DGRAM
	}
	l, err := unix.Socket(familyOf(at), kind, 0)
	if err != nil {
		return err
	}
	if err := unix.SetsockoptInt(l, unix.SOL_SOCKET, unix.SO_REUSEADDR, 1); err != nil {
		return err
	}
	if u, ok := at.(*unix.SockaddrUnix); ok {
		_ = os.Remove(u.Name) // of the server before
	}
	if err := unix.Bind(l, at); err != nil {
		return err
	}
	buf := make([]byte, 256<<10)
	if mode == "udp" {
		fmt.Fprintln(stdout, readyLine)
		for {
			n, from, err := unix.Recvfrom(l, buf, 0)
			if err != nil {
				return err
			}
			if err := unix.Connect(l, from); err != nil {
				return err
			}
			if err := send(l, buf[:n]); err != nil {
				return err
			}
			for {
				n, err := recv(l, buf)
				if err != nil {
					return err
				}
				if err := send(l, buf[:n]); err != nil {
					return err
				}
			}
		}
	}
	if err := unix.Listen(l, 1024); err != nil {
		return err
	}
	fmt.Fprintln(stdout, readyLine)
	for {
		fd, err := call(unix.SYS_ACCEPT4, uintptr(l), 0, 0, 0, 0, 0)
		if err != nil {
			return err
		}
		if familyOf(at) == unix.AF_INET {
			err = noDelay(fd)
		}
		if err != nil {
			return err
		}
		for {
			n, err := recv(fd, buf)
			if err != nil || n == 0 {
				break
			}
			if mode != "stream" && send(fd, buf[:n]) != nil {
				break
			}
		}
		unix.Close(fd)
	}
}

func noDelay(fd int) error { return unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_NODELAY, 1) }

// dial connects. If the server does not answer within two seconds, it returns an error.
func dial(kind int, to unix.Sockaddr) (int, error) {
	fd, err := unix.Socket(familyOf(to), kind, 0)
	if err != nil {
		return -1, err
	}
	limit := unix.Timeval{Sec: 2}
	err = errors.Join(
		unix.SetsockoptTimeval(fd, unix.SOL_SOCKET, unix.SO_RCVTIMEO, &limit),
		unix.SetsockoptTimeval(fd, unix.SOL_SOCKET, unix.SO_SNDTIMEO, &limit))
	if err == nil {
		err = unix.Connect(fd, to)
	}
	if err == nil && kind == unix.SOCK_STREAM && familyOf(to) == unix.AF_INET {
		err = noDelay(fd)
	}
	if err != nil {
		unix.Close(fd)
		return -1, err
	}
	return fd, nil
}

// A client sends for one turn. In the gap after it, the server reads what is left.
const turn, gap = 50 * time.Millisecond, 5 * time.Millisecond

// turns is the clock of a client that takes turns with others. It stops between the turns.
type turns struct {
	every     time.Duration // 0: it never stops
	end, next time.Time     // end of this turn, beginning of the next one
	stopped   time.Duration
}

// now returns the clock's time. If the turn is over, it waits for the next one.
func (t *turns) now() time.Time {
	now := time.Now()
	shown := now.Add(-t.stopped)
	if t.every > 0 && now.After(t.end) {
		for t.next.Before(now) {
			t.next = t.next.Add(t.every)
		}
		time.Sleep(t.next.Sub(now))
		t.end = t.next.Add(turn)
		t.stopped += time.Since(now)
	}
	return shown
}

// measureTraffic repeats one transaction for the given time. The first tenth of the time is not counted.
func measureTraffic(mode string, to unix.Sockaddr, length time.Duration, clock *turns) (Traffic, error) {
	var once func() (float64, error)
	one := []byte{1}
	switch mode {
	case "rr", "udp":
		kind := unix.SOCK_STREAM
		if mode == "udp" {
			kind = unix.SOCK_DGRAM
		}
		fd, err := dial(kind, to)
		if err != nil {
			return Traffic{}, err
		}
		defer unix.Close(fd)
		once = func() (float64, error) { return 1, ping(fd, one) }
	case "crr":
		once = func() (float64, error) {
			fd, err := dial(unix.SOCK_STREAM, to)
			if err != nil {
				return 0, err
			}
			// Close with a reset. Otherwise connections would stay in TIME_WAIT, and ports would run out.
			err = unix.SetsockoptLinger(fd, unix.SOL_SOCKET, unix.SO_LINGER, &unix.Linger{Onoff: 1})
			if err == nil {
				err = ping(fd, one)
			}
			return 1, errors.Join(err, unix.Close(fd))
		}
	case "stream":
		fd, err := dial(unix.SOCK_STREAM, to)
		if err != nil {
			return Traffic{}, err
		}
		defer unix.Close(fd)
		piece := make([]byte, 128<<10)
		once = func() (float64, error) { return float64(len(piece)) * 8 / 1e9, send(fd, piece) }
	default:
		return Traffic{}, fmt.Errorf("-mode: %q is not known", mode)
	}
	began := clock.now()
	var from, last time.Time
	var sum float64
	var took []float64
	for {
		n, err := once()
		if err != nil {
			return Traffic{}, err
		}
		now := clock.now()
		if mode == "rr" && !from.IsZero() {
			took = append(took, now.Sub(last).Seconds()*1e6)
		}
		last = now
		switch since := now.Sub(began); {
		case from.IsZero():
			if since > length/10 {
				from = now
			}
		case since > length+length/10:
			t := Traffic{PerSecond: sum / now.Sub(from).Seconds()}
			slices.Sort(took)
			for _, l := range latencies {
				if len(took) > 0 {
					t.Microseconds = append(t.Microseconds, took[int(l.quantile*float64(len(took)))])
				}
			}
			return t, nil
		default:
			sum += n
		}
	}
}

func ping(fd int, one []byte) error {
	if err := send(fd, one); err != nil {
		return err
	}
	n, err := recv(fd, one)
	if err == nil && n == 0 {
		err = io.ErrUnexpectedEOF
	}
	return err
}
