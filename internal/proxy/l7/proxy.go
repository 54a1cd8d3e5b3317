package l7

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf"
	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/internal/proxy/redirected"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/policy"
)

// Config has the settings of a proxy.
type Config struct {
	// Rules is the file that the agent writes for the proxies.
	Rules string
	// Secrets is the file in which the agent puts the secrets that the rules name.
	Secrets string
	// PinDir is the folder in which the agent has pinned the maps. They must exist.
	PinDir string
	// DialTimeout is how long connecting to a server may take. 0: the kernel's limit.
	DialTimeout time.Duration
	// Observe is called for each request. It must not block.
	Observe func(*Entry)
	Logger  *slog.Logger
}

// ruler finds the rules for a client and a server.
type ruler interface {
	Rule(key rulingKey) *Ruling
}

// Proxy is a node's proxy for HTTP requests and TLS.
type Proxy struct {
	cfg        Config
	maps       *bpf.Objects
	policy     ruler
	judge      *judge
	listeners  []*net.TCPListener // for each way: IPv4, IPv6
	lookupMaps *bpf.Objects       // the maps that the program in found reads
	lookupLink io.Closer          // the program by which the kernel finds the listeners
	port       uint16

	maxConns int   // limit of open connections; 0: none
	memory   int64 // memory limit for all connections in bytes; 0: none

	draining atomic.Bool // Drain was called

	mu         sync.Mutex
	conns      map[*conn]struct{}
	perClient  map[netip.Addr]int // open connections of each client
	lastWarned time.Time          // when a client with too many connections was last logged
	idle       chan struct{}      // closed when the last connection after Retire has ended
	retired    bool               // Retire was called
}

// keepAlive is how often an idle connection is checked.
const keepAlive = 30 * time.Second

// listenControl is like control, for a socket that accepts only connections that the BPF programs redirect.
func listenControl(mark int) func(network, address string, c syscall.RawConn) error {
	return func(network, _ string, c syscall.RawConn) error {
		var err error
		controlErr := c.Control(func(fd uintptr) { err = redirected.Only(int(fd)) })
		return errors.Join(controlErr, err, transparent(network, c, mark))
	}
}

// transparent allows a socket to use any address, and sets its mark.
func transparent(network string, c syscall.RawConn, mark int) error {
	var err error
	set := func(fd uintptr) {
		err = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_MARK, mark)
		if network == "tcp4" {
			err = errors.Join(err, unix.SetsockoptInt(int(fd), unix.SOL_IP, unix.IP_TRANSPARENT, 1))
		} else {
			err = errors.Join(err, unix.SetsockoptInt(int(fd), unix.SOL_IPV6, unix.IPV6_TRANSPARENT, 1))
		}
	}
	return errors.Join(c.Control(set), err)
}

// Open opens the listeners in the network namespace of the caller's thread, and makes the BPF programs
// redirect connections to them. The connections wait for Run.
func Open(ctx context.Context, cfg Config) (_ *Proxy, err error) {
	p := &Proxy{cfg: cfg, conns: map[*conn]struct{}{}, perClient: map[netip.Addr]int{}, idle: make(chan struct{})}
	var files unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_NOFILE, &files); err != nil {
		return nil, fmt.Errorf("limit of open files: %w", err)
	}
	p.maxConns = int(min(files.Cur, 1<<20) / 4) // each needs two files; half of the files are for DNS
	var machine unix.Sysinfo_t
	if err := unix.Sysinfo(&machine); err != nil {
		return nil, fmt.Errorf("memory of the machine: %w", err)
	}
	p.memory = int64(machine.Totalram) * int64(machine.Unit) / 8
	defer func() {
		if err != nil {
			err = errors.Join(fmt.Errorf("proxy for requests: %w", err), p.Close())
		}
	}()
	if p.maps, err = bpf.OpenPinned(cfg.PinDir); err != nil {
		return nil, err
	}
	p.judge = newJudge(p.maps, cfg.Rules)
	p.judge.secretsPath = cfg.Secrets
	p.policy = p.judge
	if err := p.judge.reload(); err != nil && !errors.Is(err, fs.ErrNotExist) {
		cfg.Logger.Error("the rules for requests cannot be read; all requests are denied until the agent writes them again", "error", err)
	}
	for _, mark := range answerMarks {
		if err := p.listen(ctx, mark); err != nil {
			return nil, err
		}
	}
	p.port = unmapped(p.listeners[abi.WayRouted].Addr()).Port()
	if err := p.attach(); err != nil {
		return nil, err
	}
	var v abi.Proxy
	if err := p.maps.Proxy.Lookup(uint32(0), &v); err != nil {
		return nil, fmt.Errorf("map proxy: %w", err)
	}
	binary.BigEndian.PutUint16(v.L7PortBE[:], p.port)
	if err := p.maps.Proxy.Put(uint32(0), &v); err != nil {
		return nil, fmt.Errorf("map proxy: %w", err)
	}
	return p, nil
}

// attach attaches the BPF program that delivers connections to the listeners. The program reads a map, so attach
// replaces it when the agent has replaced the maps.
func (p *Proxy) attach() error {
	pinned, err := p.maps.Reopen()
	p.mu.Lock()
	defer p.mu.Unlock()
	if err != nil || p.retired || pinned == p.lookupMaps {
		return err
	}
	var sockets []syscall.Conn
	for _, l := range p.listeners {
		sockets = append(sockets, l)
		if len(p.listeners) == len(answerMarks) {
			sockets = append(sockets, l) // the kernel has no IPv6, so nothing uses this place
		}
	}
	found, err := pinned.AttachListeners(sockets...)
	if err != nil {
		return err
	}
	if p.lookupLink != nil {
		err = p.lookupLink.Close()
	}
	p.lookupLink, p.lookupMaps = found, pinned
	return err
}

// portTries is how many ports are tried until one is free for IPv4 and IPv6.
const portTries = 16

// listen opens a listener for each address family that the kernel has, on the same port.
func (p *Proxy) listen(ctx context.Context, mark int) error {
	config := net.ListenConfig{Control: listenControl(mark), KeepAlive: keepAlive}
	config.SetMultipathTCP(false) // sk_lookup works only with normal TCP sockets
	var err error
	for range portTries {
		var ipv4, ipv6 net.Listener
		if ipv4, err = config.Listen(ctx, "tcp4", "0.0.0.0:0"); err != nil {
			return err
		}
		if ipv6, err = config.Listen(ctx, "tcp6", fmt.Sprintf("[::]:%d", unmapped(ipv4.Addr()).Port())); err == nil {
			p.listeners = append(p.listeners, ipv4.(*net.TCPListener), ipv6.(*net.TCPListener))
			return nil
		}
		if errors.Is(err, syscall.EAFNOSUPPORT) {
			p.listeners = append(p.listeners, ipv4.(*net.TCPListener))
			return nil
		}
		err = errors.Join(err, ipv4.Close())
	}
	return err
}

// Run serves connections until ctx ends.
func (p *Proxy) Run(ctx context.Context) error {
	defer context.AfterFunc(ctx, func() { _ = p.Retire() })()
	var accepting sync.WaitGroup
	for _, l := range p.listeners {
		accepting.Go(func() { p.accept(ctx, l) })
	}
	t := timing.NewTicker(checkEvery)
	defer t.Stop()
	for {
		select {
		case <-ctx.Done():
			p.each((*conn).resetClient)
			accepting.Wait()
			return nil
		case <-t.C:
			if err := p.attach(); err != nil {
				p.cfg.Logger.Error("connections to new containers do not reach the proxy for requests", "error", err)
			}
			p.check()
		}
	}
}

// checkEvery is how often long connections are judged again.
const checkEvery = time.Second

// check ends connections that policy no longer allows, and those of containers that are being released.
func (p *Proxy) check() {
	_ = p.judge.reload() // on an error, the old rules stay in use
	p.each((*conn).check)
	p.limitMemory()
}

// limitMemory limits the memory of all connections. If they need too much, it resets those of the client that uses
// the most.
func (p *Proxy) limitMemory() {
	held, all := map[netip.Addr]int64{}, int64(0)
	p.each(func(c *conn) {
		n := c.memoryBytes.Load()
		held[c.from.Addr()] += n
		all += n
	})
	if p.memory == 0 || all <= p.memory {
		return
	}
	var greediest netip.Addr
	for client, n := range held {
		if n > held[greediest] {
			greediest = client
		}
	}
	p.cfg.Logger.Warn("the connections of a client use too much memory; they are reset", "client", greediest, "bytes", held[greediest], "all", all)
	p.each(func(c *conn) {
		if c.from.Addr() == greediest {
			c.resetClient()
		}
	})
}

func (p *Proxy) each(fn func(*conn)) {
	p.mu.Lock()
	all := make([]*conn, 0, len(p.conns))
	for c := range p.conns {
		all = append(all, c)
	}
	p.mu.Unlock()
	for _, c := range all {
		fn(c)
	}
}

func (p *Proxy) accept(ctx context.Context, l *net.TCPListener) {
	for {
		raw, err := l.AcceptTCP()
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil { // for example too many open files; wait until some are closed
			p.cfg.Logger.Warn("a connection has to wait", "error", err)
			time.Sleep(10 * time.Millisecond)
			continue
		}
		from, to := unmapped(raw.RemoteAddr()), unmapped(raw.LocalAddr())
		if to.Port() == unmapped(l.Addr()).Port() && mayBeLocal(to.Addr()) { // a rule for requests covers the proxy's own port
			_ = raw.Close()
			continue
		}
		c := &conn{proxy: p, from: from, to: to}
		c.client = newStream(raw, &c.memoryBytes)
		if err = c.trace(); err != nil {
			p.cfg.Logger.Error("a connection is reset, because its client is unknown", "client", from, "error", err)
		}
		if err != nil || !p.admit(c) {
			c.resetClient()
			c.client.free()
			continue
		}
		go func() {
			defer p.ended(c)
			c.serve(ctx)
		}()
	}
}

// mayBeLocal returns false if an address does not belong to this machine. A server elsewhere may use the same port as
// the proxy, by chance.
func mayBeLocal(a netip.Addr) bool {
	c, err := net.ListenUDP("udp", net.UDPAddrFromAddrPort(netip.AddrPortFrom(a, 0)))
	if err == nil {
		c.Close()
	}
	return !errors.Is(err, unix.EADDRNOTAVAIL)
}

// shareOf limits one client to 1/shareOf of all connections.
const shareOf = 8

// admit accepts a connection, unless its client has used up its share.
func (p *Proxy) admit(c *conn) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	client := c.from.Addr()
	if p.maxConns > 0 && (len(p.conns) >= p.maxConns || p.perClient[client] >= max(1, p.maxConns/shareOf)) {
		if time.Since(p.lastWarned) > time.Minute {
			p.lastWarned = time.Now()
			p.cfg.Logger.Warn("a client has too many connections; further ones are reset", "client", client, "connections", p.perClient[client], "all", len(p.conns))
		}
		return false
	}
	p.conns[c] = struct{}{}
	p.perClient[client]++
	return true
}

func unmapped(a net.Addr) netip.AddrPort {
	at := a.(*net.TCPAddr).AddrPort()
	return netip.AddrPortFrom(at.Addr().Unmap(), at.Port())
}

func (p *Proxy) ended(c *conn) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.conns, c)
	if client := c.from.Addr(); p.perClient[client] > 1 {
		p.perClient[client]--
	} else {
		delete(p.perClient, client)
	}
	p.noteIdle()
}

// noteIdle closes idle if there are no more connections. The caller holds mu.
func (p *Proxy) noteIdle() {
	if p.retired && len(p.conns) == 0 {
		select {
		case <-p.idle:
		default:
			close(p.idle)
		}
	}
}

// overlap is how long a proxy still accepts connections after the next one has taken over, because some may already
// be waiting in its listeners.
const overlap = 200 * time.Millisecond

// HandOver waits until another proxy accepts connections, and until this proxy's own connections have ended.
func (p *Proxy) HandOver(ctx context.Context) error {
	for range timing.Every(ctx, 10*time.Millisecond) {
		var v abi.Proxy
		if err := p.maps.Proxy.Lookup(uint32(0), &v); err != nil {
			return fmt.Errorf("map proxy: %w", err)
		}
		if binary.BigEndian.Uint16(v.L7PortBE[:]) != p.port {
			break
		}
	}
	if !timing.Sleep(ctx, overlap) {
		return nil
	}
	if err := p.Retire(); err != nil {
		return err
	}
	select {
	case <-ctx.Done():
	case <-p.idle:
	}
	return nil
}

// Retire stops accepting connections, because another proxy does.
func (p *Proxy) Retire() error {
	var errs []error
	for _, l := range p.listeners {
		if l != nil {
			if err := l.Close(); !errors.Is(err, net.ErrClosed) {
				errs = append(errs, err)
			}
		}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.lookupLink != nil {
		errs = append(errs, p.lookupLink.Close())
		p.lookupLink = nil
	}
	p.retired = true
	p.noteIdle()
	return errors.Join(errs...)
}

// Close closes everything that Open has opened. Call it after Run.
func (p *Proxy) Close() error {
	err := p.Retire()
	if p.maps != nil {
		err = errors.Join(err, p.maps.Close())
	}
	return err
}

func (p *Proxy) observe(e *Entry) {
	if p.cfg.Observe != nil {
		e.Host, e.Problem = truncate(policy.MaskHost(e.Host)), truncate(policy.MaskProblem(e.Problem))
		e.Path = policy.MaskPath(e.Path)
		p.cfg.Observe(e)
	}
}

func newJudge(maps *bpf.Objects, path string) *judge {
	j := &judge{maps: maps, path: path, cache: map[rulingKey]*cachedRuling{}}
	j.rules.Store(&rules{rows: map[uint64]*policy.L7Matcher{}, endpoints: map[uint32]string{}})
	return j
}
