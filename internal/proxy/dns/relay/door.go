package relay

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"net"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf/abi"
)

// socketSet is the set of sockets that receive the questions of one endpoint, or of all endpoints without sockets of their
// own (endpoint 0). If an endpoint floods its sockets, only its own questions are lost.
type socketSet struct {
	endpoint uint32
	udp      []int
	tcp      []*net.TCPListener
	drops    uint32 // packets that the kernel had dropped at the last count
}

// noEndpoint is an id that no endpoint has. Its door only reserves the port.
const noEndpoint = 0x0ffffffe

// portTries is how many free UDP ports are tried until one is free for TCP too.
const portTries = 16

// openWithPortRetry opens a door on a port, and returns the port. If port is 0, it chooses a free one.
func openWithPortRetry(ctx context.Context, endpoint uint32, port uint16, mark uint32) (d *socketSet, at uint16, err error) {
	for range portTries {
		if d, at, err = openSocketSet(ctx, endpoint, port, mark); err == nil || port != 0 || !errors.Is(err, unix.EADDRINUSE) {
			break
		}
	}
	return d, at, err
}

// openSocketSet opens the sockets of an endpoint, for the address families that the kernel supports.
func openSocketSet(ctx context.Context, endpoint uint32, port uint16, mark uint32) (_ *socketSet, at uint16, err error) {
	d := &socketSet{endpoint: endpoint}
	defer func() {
		if err != nil {
			d.close()
		}
	}()
	at = port
	for _, v6 := range []bool{false, true} {
		addr := abi.ProxyAddress(endpoint, v6)
		fd, err := ListenUDP(addr, at, mark)
		if errors.Is(err, unix.EAFNOSUPPORT) {
			continue
		}
		if err != nil {
			return nil, 0, err
		}
		d.udp = append(d.udp, fd)
		if at, err = SocketPort(fd); err != nil {
			return nil, 0, err
		}
		l, err := ListenTCP(ctx, addr, at, mark)
		if err != nil {
			return nil, 0, err
		}
		d.tcp = append(d.tcp, l)
	}
	if len(d.tcp) == 0 {
		return nil, 0, errors.New("the kernel has neither IPv4 nor IPv6")
	}
	return d, at, nil
}

func (d *socketSet) close() {
	for _, fd := range d.udp {
		unix.Close(fd)
	}
	for _, l := range d.tcp {
		l.Close()
	}
}

// Serve opens separate sockets for the given endpoints, and closes those of all others. If there are not
// enough sockets, some endpoints use the common ones. It must not be called by two goroutines at once.
func (r *Relay) Serve(ctx context.Context, endpoints []uint32) error {
	r.setFileLimits(len(endpoints))
	wanted := make(map[uint32]bool, len(endpoints)+1)
	wanted[0] = true
	for _, id := range endpoints {
		wanted[id] = true
	}
	// Questions do not wait while sockets are opened.
	r.socketSetsMu.RLock()
	missing := maps.Clone(wanted)
	maps.DeleteFunc(missing, func(id uint32, _ bool) bool { return r.socketSets[id] != nil || id == noEndpoint })
	r.socketSetsMu.RUnlock()
	var opened []*socketSet
	var errs []error
	for id := range missing {
		d, _, err := openSocketSet(ctx, id, r.ownPort, r.cfg.Mark)
		if err != nil {
			errs = append(errs, fmt.Errorf("endpoint %d: %w", id, err))
			continue
		}
		opened = append(opened, d)
	}
	r.socketSetsMu.Lock()
	defer r.socketSetsMu.Unlock()
	for _, d := range opened {
		r.socketSets[d.endpoint] = d
		errs = append(errs, r.startReading(d))
	}
	for id, d := range r.socketSets {
		if !wanted[id] {
			d.close()
			delete(r.socketSets, id)
		}
	}
	return errors.Join(errs...)
}

// startReading makes the running relay read a door's questions. The caller holds socketSetsMu.
func (r *Relay) startReading(d *socketSet) error {
	if r.ctx == nil {
		return nil
	}
	ctx := r.ctx
	for _, l := range d.tcp {
		r.accepts.Go(func() { r.serveTCP(ctx, l) })
	}
	for _, w := range r.workers {
		for _, fd := range d.udp {
			// All workers wait on the same sockets, and the kernel wakes one of them. They cannot have
			// separate sockets (SO_REUSEPORT), because bpf_sk_assign refuses these before Linux 6.6.
			if err := w.watch(fd, unix.EPOLLIN|unix.EPOLLEXCLUSIVE, int32(d.endpoint+1)); err != nil {
				return err
			}
		}
	}
	return nil
}

// receive reads the datagrams that wait on a socket reported by epoll, and returns their number. The door may
// have been closed meanwhile, and another socket may have its descriptor.
func (r *Relay) receive(b *Batch, endpoint uint32, fd int) int {
	r.socketSetsMu.RLock()
	defer r.socketSetsMu.RUnlock()
	d := r.socketSets[endpoint]
	if d == nil || !slices.Contains(d.udp, fd) {
		return 0
	}
	n, err := b.Receive(fd)
	if err != nil {
		return 0 // EAGAIN: another worker was faster
	}
	return n
}

// Overflowed calls fn for each endpoint whose questions the kernel has dropped since the last call, because
// its sockets were full.
func (r *Relay) Overflowed(fn func(endpoint uint32)) {
	r.socketSetsMu.RLock()
	defer r.socketSetsMu.RUnlock()
	for id, d := range r.socketSets {
		drops := uint32(0)
		count := func(fd uintptr) {
			n, err := Drops(int(fd))
			if err == nil {
				drops += n
			}
		}
		for _, fd := range d.udp {
			count(uintptr(fd))
		}
		for _, l := range d.tcp {
			if c, err := l.SyscallConn(); err == nil {
				_ = c.Control(count)
			}
		}
		if drops != d.drops && id != 0 {
			fn(id)
		}
		d.drops = drops
	}
}

// Limits for a client. They are lower if the process may not open enough files.
const (
	maxSockets        = 256 // to servers, of one worker
	maxSessions       = 128 // connections over TCP, of which each has one to a server as well
	filesPerSocketSet = 4
	otherFiles        = 256
)

// setFileLimits divides the allowed number of open files among the endpoints.
func (r *Relay) setFileLimits(endpoints int) {
	files := int64(math.MaxInt32)
	if limit := (unix.Rlimit{}); unix.Getrlimit(unix.RLIMIT_NOFILE, &limit) == nil {
		files = int64(min(limit.Cur, math.MaxInt32))
	}
	each := (files-otherFiles)/int64(endpoints+1) - filesPerSocketSet
	r.maxSockets.Store(int32(min(maxSockets, max(1, each/2/int64(r.cfg.Workers)))))
	r.maxSessions.Store(int32(min(maxSessions, max(2, each/4))))
}
