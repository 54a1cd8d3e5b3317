package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net/netip"
	"runtime"
	"time"

	"golang.org/x/sys/unix"
)

// HTTPLoad is what an HTTP client measured.
type HTTPLoad struct {
	Requests     int     `json:"requests"` // answered after the warm-up
	All          int     `json:"all"`      // answered, warm-up included
	MedianMicros float64 `json:"median_us"`
	Seconds      float64 `json:"seconds"`
	P99Micros    float64 `json:"p99_us"`
}

const (
	httpPort = 7080
	httpBody = "Hello, world\n"
	httpGet  = "GET /public/index.html HTTP/1.1\r\nHost: api.example.com\r\nUser-Agent: bench\r\nAccept: */*\r\n\r\n"
)

var (
	httpAnswer = fmt.Appendf(nil, "HTTP/1.1 200 OK\r\nContent-Type: text/plain\r\nContent-Length: %d\r\n\r\n%s", len(httpBody), httpBody)
	headEnd    = []byte("\r\n\r\n")
)

// httpEnd is the client or the server. Each uses one thread for all its connections, so that it needs little time
// itself.
type httpEnd struct {
	poll   int
	buf    []byte
	events []unix.EpollEvent
}

func newHTTPEnd() (*httpEnd, error) {
	runtime.LockOSThread()
	poll, err := unix.EpollCreate1(0)
	return &httpEnd{poll: poll, buf: make([]byte, 64<<10), events: make([]unix.EpollEvent, 128)}, err
}

func (e *httpEnd) add(fd int) error {
	return unix.EpollCtl(e.poll, unix.EPOLL_CTL_ADD, fd, &unix.EpollEvent{Events: unix.EPOLLIN, Fd: int32(fd)})
}

// wait calls fn for each connection that has something to read. It waits for the first one no longer than most.
func (e *httpEnd) wait(most time.Duration, fn func(fd int) error) error {
	if most < time.Second { // epoll_wait counts in milliseconds
		_, _ = unix.Ppoll([]unix.PollFd{{Fd: int32(e.poll), Events: unix.POLLIN}}, new(unix.NsecToTimespec(max(0, most.Nanoseconds()))), nil)
		most = 0
	}
	n, err := unix.EpollWait(e.poll, e.events, int(most.Milliseconds()))
	if err != nil && !errors.Is(err, unix.EINTR) {
		return err
	}
	for _, ready := range e.events[:max(0, n)] {
		if err := fn(int(ready.Fd)); err != nil {
			return err
		}
	}
	return nil
}

// httpServerCommand gives the same answer to every request.
func httpServerCommand(ctx context.Context, _ []string, stdout, _ io.Writer) error {
	e, err := newHTTPEnd()
	if err != nil {
		return err
	}
	l, err := unix.Socket(unix.AF_INET, unix.SOCK_STREAM, 0)
	if err != nil {
		return err
	}
	if err := errors.Join(unix.SetsockoptInt(l, unix.SOL_SOCKET, unix.SO_REUSEADDR, 1), unix.Bind(l, &unix.SockaddrInet4{Port: httpPort}), unix.Listen(l, 1024), e.add(l)); err != nil {
		return err
	}
	fmt.Fprintln(stdout, readyLine)
	for ctx.Err() == nil {
		err := e.wait(time.Second, func(fd int) error {
			if fd == l {
				c, _, err := unix.Accept(l)
				if err != nil {
					return err
				}
				return errors.Join(unix.SetsockoptInt(c, unix.IPPROTO_TCP, unix.TCP_NODELAY, 1), e.add(c))
			}
			// The client and the proxies send each request in one piece, and never two at once.
			if n, err := recv(fd, e.buf); err != nil || n == 0 || !bytes.HasSuffix(e.buf[:n], headEnd) || send(fd, httpAnswer) != nil {
				return unix.Close(fd)
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// arrivals lets requests come at random moments, at a mean rate. A request that finds no free connection waits, and that counts.
type arrivals struct {
	rate float64 // a second
	rand *rand.Rand
	next time.Time
	free []int
}

// send sends the requests that are due, and returns how long it has nothing to do.
func (a *arrivals) send(ask func(fd int, due time.Time) error) (time.Duration, error) {
	for ; len(a.free) > 0; a.free = a.free[1:] {
		if wait := time.Until(a.next); wait > 0 {
			return wait, nil
		}
		if err := ask(a.free[0], a.next); err != nil {
			return 0, err
		}
		a.next = a.next.Add(time.Duration(a.rand.ExpFloat64() / a.rate * float64(time.Second)))
	}
	return time.Second, nil
}

// httpLoadCommand sends one request after the other on each of its connections: at once, or with -rate as [arrivals] says.
func httpLoadCommand(_ context.Context, args []string, stdout, stderr io.Writer) error {
	fs := flag.NewFlagSet("http-load", flag.ContinueOnError)
	fs.SetOutput(stderr)
	to := fs.String("to", "", "the server's address")
	connections := fs.Int("connections", 1, "number of connections")
	seconds := fs.Float64("seconds", 1, "how long to measure")
	paced := arrivals{rand: rand.New(rand.NewPCG(1, 1))}
	fs.Float64Var(&paced.rate, "rate", 0, "requests a second (default: as many as are answered)")
	if err := fs.Parse(args); err != nil {
		return err
	}
	addr, err := netip.ParseAddr(*to)
	if err != nil {
		return err
	}
	e, err := newHTTPEnd()
	if err != nil {
		return err
	}
	sent := map[int]time.Time{}
	ask := func(fd int, due time.Time) error {
		sent[fd] = due
		return send(fd, []byte(httpGet))
	}
	for range *connections {
		fd, err := unix.Socket(unix.AF_INET, unix.SOCK_STREAM, 0)
		if err != nil {
			return err
		}
		if err := unix.Connect(fd, &unix.SockaddrInet4{Port: httpPort, Addr: addr.As4()}); err != nil {
			return fmt.Errorf("%s: %w", addr, err)
		}
		if err := errors.Join(unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_NODELAY, 1), e.add(fd), ask(fd, time.Now())); err != nil {
			return err
		}
	}
	// The first request of a connection also waits for the proxy's connection to the server, so it is not measured.
	begin, cold := time.Now().Add(warmup), maps.Clone(sent)
	var l HTTPLoad
	took := make([]float64, 0, 1<<20) // growing it would delay requests
	parts := map[int][]byte{}         // of answers that are not whole yet
	for !measured(time.Since(begin), time.Duration(*seconds*float64(time.Second)), len(took)) {
		pause, err := paced.send(ask)
		if err != nil {
			return err
		}
		err = e.wait(pause, func(fd int) error {
			n, err := recv(fd, e.buf)
			if err != nil || n == 0 {
				return fmt.Errorf("the server closed a connection: %w", err)
			}
			answer := e.buf[:n]
			if before := parts[fd]; len(before) > 0 {
				answer = append(before, answer...)
			}
			head := bytes.Index(answer, headEnd)
			if head < 0 || len(answer) < head+len(headEnd)+len(httpBody) {
				parts[fd] = bytes.Clone(answer)
				return nil
			}
			parts[fd] = nil
			if !bytes.HasPrefix(answer, []byte("HTTP/1.1 200 ")) {
				return fmt.Errorf("the answer is %q", answer)
			}
			l.All++
			now := time.Now()
			if len(cold) > 0 {
				paced.next = now
				if delete(cold, fd); len(cold) == 0 && now.After(begin) {
					begin = now
				}
			} else if now.After(begin) {
				took = append(took, float64(now.Sub(sent[fd]).Nanoseconds())/1e3)
			}
			if paced.rate == 0 || len(cold) > 0 {
				return ask(fd, now)
			}
			paced.free = append(paced.free, fd)
			return nil
		})
		if err != nil {
			return err
		}
	}
	l.Requests, l.Seconds = len(took), time.Since(begin).Seconds()
	l.MedianMicros, l.P99Micros = quantile(took, 0.5), quantile(took, 0.99)
	return json.NewEncoder(stdout).Encode(l)
}
