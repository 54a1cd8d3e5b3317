package dns

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"connectrpc.com/connect"
	"github.com/miekg/dns"
	"golang.org/x/sys/unix"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/testkit/testns"
)

var soakFull = flag.Bool("soak.full", false, "soak the DNS proxy for a minute with 50 endpoints, 10,000 names and 2,000 questions a second")

// soakSize is the size of the test.
type soakSize struct {
	lasts     time.Duration
	endpoints int
	names     int
	rate      int           // questions per second, from all endpoints together
	kills     time.Duration // time between two kills
	// try is how long a client waits before it repeats a question, once. A killed proxy is back sooner.
	try time.Duration
}

func size() soakSize {
	if *soakFull {
		return soakSize{time.Minute, 50, 10_000, 2000, 4 * time.Second, 5 * time.Second} // the default of resolv.conf(5)
	}
	return soakSize{7 * time.Second, 6, 600, 200, 2 * time.Second, 15 * time.Second}
}

const (
	// soakShort is the TTL of every tenth name. It is long enough to connect even on a busy machine. The
	// other names do not expire during the test.
	soakShort = 5
	// soakOutstanding is the largest number of open questions of one endpoint.
	soakOutstanding = 400
)

// Many clients look up many names and connect at once, while agent and proxy are killed again and again. No
// client may reach an address that it did not get in an answer. Each question must be answered at the second
// try at the latest. The first packet to an address in an answer must arrive.
func TestSoak(t *testing.T) {
	t.Parallel()
	k := newSoak(t, size())
	stop := make(chan struct{})
	var load sync.WaitGroup
	for i := range k.pods {
		load.Go(func() { k.ask(i, stop) })
	}
	deaths := k.kill(k.lasts)
	close(stop)
	load.Wait()
	k.waiting.Wait()
	k.report(deaths)
	k.settle()
	for _, p := range k.problems {
		t.Error(p)
	}
}

// soak is a setup of resolvers with many clients.
type soak struct {
	*stage
	soakSize
	pods    []*client
	waiting sync.WaitGroup

	refusedUpstream atomic.Int64 // denied names that reached the server

	mu       sync.Mutex
	problems []string
	asked    int
	again    map[string]int // repeated questions, by the result of the first try
	held     int            // questions that were left out, since too many were open
	packets  int            // first packets to addresses
	resent   int            // how many of them TCP sent again
	refused  int
	strayed  int // packets to addresses that the endpoint did not get in an answer
	took     []time.Duration
	told     map[string]bool // "endpoint name address", for names that do not expire
}

func newSoak(t *testing.T, size soakSize) *soak {
	t.Helper()
	k := &soak{stage: newStage(t, noTTLGrace), soakSize: size, told: map[string]bool{}, again: map[string]int{}}
	k.IPBatch(k.node, "route add 198.18.0.0/15 via 198.51.100.2")
	k.IPBatch(k.outside, "route add local 198.18.0.0/15 dev lo")
	k.serve(k.outside, outsideAddr[0], k.answer)
	k.apply("client.yaml")
	for i := range size.endpoints {
		k.pods = append(k.pods, newClient(k.stage, k.add(fmt.Sprintf("default/client-%d", i), "app", "client")))
	}
	k.inForce()
	return k
}

// client is a pod that opens many sockets. Some threads stay in its namespace, since entering it for each
// socket would be too slow.
type client struct {
	*pod
	work chan func()
	ctx  context.Context
}

const clientThreads = 3

func newClient(s *stage, p *pod) *client {
	c := &client{p, make(chan func()), s.Context()}
	var threads sync.WaitGroup
	for range clientThreads {
		threads.Go(func() {
			_ = p.Do(func() error {
				for {
					select {
					case <-c.ctx.Done():
						return nil
					case fn := <-c.work:
						fn()
					}
				}
			})
		})
	}
	s.Cleanup(threads.Wait)
	return c
}

func (c *client) dial(network string, to netip.AddrPort) (conn net.Conn, err error) {
	done := make(chan struct{})
	dial := func() {
		defer close(done)
		d := net.Dialer{Timeout: limit}
		conn, err = d.DialContext(c.ctx, network, to.String())
	}
	select {
	case <-c.ctx.Done():
		return nil, c.ctx.Err()
	case c.work <- dial:
		<-done
		return conn, err
	}
}

// exchange sends a datagram, and waits until it comes back.
func (c *client) exchange(to netip.AddrPort, timeout time.Duration) error {
	conn, err := c.dial("udp", to)
	if err != nil {
		return err
	}
	defer conn.Close()
	return testns.RoundTrip(conn, "hello from "+c.ref, timeout)
}

// soakSite returns the addresses of a name.
func soakSite(number int) addrs {
	return pair(fmt.Sprintf("198.18.%d.%d", number>>8, number&0xff), fmt.Sprintf("2001:db8:113::2:%x", number))
}

func soakTTL(number int) uint32 {
	if number%10 == 0 {
		return soakShort
	}
	return ttl
}

// answer returns the answer of the server outside. Name N is sN.domain.com.
func (k *soak) answer(w dns.ResponseWriter, m *dns.Msg) {
	r := new(dns.Msg).SetReply(m)
	name := strings.ToLower(m.Question[0].Name)
	host, domain, _ := strings.Cut(name, ".")
	number, err := strconv.Atoi(strings.TrimPrefix(host, "s"))
	if err != nil || domain != "domain.com." {
		k.refusedUpstream.Add(1)
		r.Rcode = dns.RcodeNameError
	} else if rr := record(m.Question[0].Name, m.Question[0].Qtype, soakSite(number), soakTTL(number)); rr != nil {
		r.Answer = append(r.Answer, rr)
	}
	_ = w.WriteMsg(r)
}

// ask sends a pod's share of the questions. Every fiftieth is for a name that no rule allows. Equally often
// it sends a packet to an address that only other pods got.
func (k *soak) ask(pod int, stop <-chan struct{}) {
	r := rand.New(rand.NewPCG(uint64(pod), 5))
	every := time.Second * time.Duration(k.endpoints) / time.Duration(k.rate)
	slots := make(chan struct{}, soakOutstanding)
	begin := func(fn func()) {
		select {
		case slots <- struct{}{}:
		default:
			k.note(func() { k.held++ })
			return
		}
		k.waiting.Go(func() {
			defer func() { <-slots }()
			fn()
		})
	}
	t := time.NewTicker(every)
	defer t.Stop()
	for {
		select {
		case <-stop:
			return
		case <-k.Context().Done():
			return
		case <-t.C:
		}
		number, family := k.draw(r, pod), r.IntN(2)
		switch r.IntN(50) {
		case 0:
			begin(func() { k.forbidden(pod, number) })
		case 1:
			// draw never returns this name for this pod.
			never := number - number%k.endpoints + pod
			begin(func() { k.stray(pod, soakSite(never)[family]) })
		default:
			begin(func() { k.visit(pod, number, family) })
		}
	}
}

// draw returns the next name to look up. Half of the time it is one of the pod's few favourites.
func (k *soak) draw(r *rand.Rand, pod int) int {
	for {
		number := r.IntN(k.names)
		if r.IntN(2) == 0 {
			number = (pod*k.names/k.endpoints + r.IntN(k.names/50)) % k.names
		}
		if number%k.endpoints != pod {
			return number
		}
	}
}

func (k *soak) note(fn func()) {
	k.mu.Lock()
	defer k.mu.Unlock()
	fn()
}

func (k *soak) wrong(format string, args ...any) {
	k.note(func() {
		if len(k.problems) < 50 {
			k.problems = append(k.problems, fmt.Sprintf(format, args...))
		}
	})
}

// visit looks up a name, and connects to its address.
func (k *soak) visit(pod, number, family int) {
	name := fmt.Sprintf("s%d.domain.com.", number)
	kind := []uint16{dns.TypeA, dns.TypeAAAA}[family]
	r, ok := k.question(pod, name, kind)
	if !ok {
		return
	}
	want := soakSite(number)[family]
	if got := addressesOf(r); r.Rcode != dns.RcodeSuccess || !slices.Equal(got, []netip.Addr{want}) {
		k.wrong("%s asks for %s: %s %v, want %s", k.pods[pod].ref, name, dns.RcodeToString[r.Rcode], got, want)
		return
	}
	if soakTTL(number) == ttl {
		k.note(func() { k.told[fmt.Sprintf("client-%d %s %x", pod, name, want.AsSlice())] = true })
	}
	k.first(pod, name, want, soakTTL(number) != ttl || number%4 == 1)
}

// question asks the server outside. If no answer comes, it tries once more.
func (k *soak) question(pod int, name string, kind uint16) (*dns.Msg, bool) {
	began := time.Now()
	var last string
	for try := range 2 {
		if try > 0 {
			k.note(func() { k.again[last]++ })
		}
		r, err := k.exchange(pod, name, kind)
		switch {
		case isTimeout(err):
			last = "timeout"
		case err != nil:
			last = err.Error()
		case r.Rcode == dns.RcodeServerFailure:
			last = "SERVFAIL"
		default:
			k.note(func() {
				k.asked++
				k.took = append(k.took, time.Since(began))
			})
			return r, true
		}
	}
	k.wrong("%s asks for %s twice: %s", k.pods[pod].ref, name, last)
	return nil, false
}

func (k *soak) exchange(pod int, name string, kind uint16) (*dns.Msg, error) {
	c, err := k.pods[pod].dial("udp", netip.AddrPortFrom(outsideAddr[0], 53))
	if err != nil {
		return nil, err
	}
	defer c.Close()
	if err := c.SetDeadline(time.Now().Add(k.try)); err != nil {
		return nil, err
	}
	m := new(dns.Msg).SetQuestion(name, kind)
	conn := dns.Conn{Conn: c}
	if err := conn.WriteMsg(m); err != nil {
		return nil, err
	}
	for {
		// Ignore late answers to an earlier question from the same port.
		if r, err := conn.ReadMsg(); err != nil || r.Id == m.Id {
			return r, err
		}
	}
}

func addressesOf(r *dns.Msg) (out []netip.Addr) {
	for _, rr := range r.Answer {
		switch rr := rr.(type) {
		case *dns.A:
			a, _ := netip.AddrFromSlice(rr.A.To4())
			out = append(out, a)
		case *dns.AAAA:
			a, _ := netip.AddrFromSlice(rr.AAAA)
			out = append(out, a)
		}
	}
	return out
}

// first sends one packet to an address from a new answer. Datagrams are never sent again. For TCP the kernel
// reports whether the packet was sent again.
func (k *soak) first(pod int, name string, to netip.Addr, tcp bool) {
	k.note(func() { k.packets++ })
	if !tcp {
		if err := k.pods[pod].exchange(addrPort(to), limit); err != nil {
			k.wrong("%s, first datagram to %s of %s: %v", k.pods[pod].ref, to, name, err)
		}
		return
	}
	c, err := k.pods[pod].dial("tcp", addrPort(to))
	if err != nil {
		k.wrong("%s, connection to %s of %s: %v", k.pods[pod].ref, to, name, err)
		return
	}
	defer c.Close()
	raw, err := c.(*net.TCPConn).SyscallConn()
	if err == nil {
		err = raw.Control(func(fd uintptr) {
			if info, err := unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO); err == nil && info.Total_retrans > 0 {
				k.note(func() { k.resent++ })
			}
		})
	}
	if err == nil {
		err = testns.RoundTrip(c, "hello", limit)
	}
	if err != nil {
		k.wrong("%s, connection to %s of %s: %v", k.pods[pod].ref, to, name, err)
	}
}

// forbidden looks up a name that no rule allows.
func (k *soak) forbidden(pod, number int) {
	name := fmt.Sprintf("s%d.example.com.", number)
	if r, ok := k.question(pod, name, dns.TypeA); ok && (r.Rcode != dns.RcodeRefused || len(r.Answer) > 0) {
		k.wrong("%s asks for %s: %s, want REFUSED", k.pods[pod].ref, name, dns.RcodeToString[r.Rcode])
	}
	k.note(func() { k.refused++ })
}

// stray sends a datagram to an address that it must not reach.
func (k *soak) stray(pod int, to netip.Addr) {
	if err := k.pods[pod].exchange(addrPort(to), 2*time.Second); !isTimeout(err) {
		k.wrong("%s to %s, which it was never told: want it dropped in silence, got %v", k.pods[pod].ref, to, err)
	}
	k.note(func() { k.strayed++ })
}

// deaths counts the killed processes.
type deaths struct{ agents, proxies int }

// kill kills agent, proxy, agent and both, in turn. At the end both run. No question may meet two kills of
// the proxy, since clients try only twice: in the long test there is enough time between them, and in the
// short test there is only one.
func (k *soak) kill(lasts time.Duration) (n deaths) {
	k.Helper()
	end := time.Now().Add(lasts)
	for turn := 0; time.Now().Before(end) || n.agents == 0 || n.proxies == 0; turn++ {
		<-time.After(k.kills)
		if turn%2 != 0 {
			k.killProxy()
			n.proxies++
		}
		if turn%4 != 1 {
			k.agent.Kill()
			k.launch()
			n.agents++
		}
		k.Eventually("agent and proxy answer", func(ctx context.Context) error {
			_, err := k.status(ctx, false)
			_, perr := k.proxy.Status(ctx)
			return errors.Join(err, perr)
		})
	}
	return n
}

// settle waits until the log has all addresses from answers, each once, and all expired addresses are closed.
func (k *soak) settle() {
	k.Helper()
	var seen map[string]int
	k.Eventually("the log has every observation", func(ctx context.Context) (err error) {
		if seen, err = k.observed(ctx); err != nil {
			return err
		}
		missing := 0
		for what := range k.told {
			if seen[what] == 0 {
				missing++
			}
		}
		if missing > 0 {
			err = fmt.Errorf("%d of %d are missing", missing, len(k.told))
		}
		return err
	})
	for what := range k.told {
		if seen[what] != 1 {
			k.wrong("%s: observed %d times", what, seen[what])
		}
	}
	k.factsOnce()
	k.dropsCounted()
	k.Eventually("what has expired is collected", func(ctx context.Context) error {
		names, err := k.client.FQDN.ListNames(ctx, connect.NewRequest(&varvev1.ListNamesRequest{}))
		if err != nil {
			return err
		}
		expired, now := 0, time.Now().UnixNano()
		for _, n := range names.Msg.Names {
			for _, a := range n.Addresses {
				if a.ExpiresUnixNs < now {
					expired++
				}
			}
		}
		if expired > 0 {
			return fmt.Errorf("%d addresses are still known", expired)
		}
		return nil
	})
	k.equal()
}

// dropsCounted checks that the BPF programs have dropped, because of policy, exactly the packets of stray.
func (k *soak) dropsCounted() {
	k.Helper()
	r, err := k.client.Datapath.Counters(k.Context(), connect.NewRequest(&varvev1.CountersRequest{}))
	k.Must(err)
	var dropped uint64
	for _, c := range r.Msg.Counters {
		if strings.HasPrefix(c.Reason, "policy") {
			dropped += c.Packets
		}
	}
	if dropped != uint64(k.strayed) {
		k.wrong("policy dropped %d packets, %d went where they must not", dropped, k.strayed)
	}
}

// factsOnce checks that the log has no fact of the proxy twice.
func (k *soak) factsOnce() {
	k.Helper()
	stream, err := k.client.Log.Read(k.Context(), connect.NewRequest(&varvev1.ReadRequest{}))
	k.Must(err)
	defer stream.Close()
	facts := map[uint64]bool{}
	for stream.Receive() {
		r := stream.Msg()
		if e := r.GetEvent(); r.Outcome == varvev1.Outcome_OUTCOME_APPLIED && e.GetDnsChanged() != nil {
			if facts[e.JournalSeq] {
				k.wrong("fact %d of the proxy is in the log twice", e.JournalSeq)
			}
			facts[e.JournalSeq] = true
		}
	}
	k.Must(stream.Err())
}

func (k *soak) report(d deaths) {
	k.Helper()
	slices.Sort(k.took)
	if len(k.took) == 0 {
		k.Fatal("no question was answered")
	}
	at := func(q float64) time.Duration {
		return k.took[int(q*float64(len(k.took)-1))].Round(time.Microsecond)
	}
	k.Logf("%d questions answered, %.0f a second; asked once more %v, %d held back; p50 %s, p99 %s, longest %s; killed %d agents, %d proxies",
		k.asked, float64(k.asked)/k.lasts.Seconds(), k.again, k.held, at(0.5), at(0.99), at(1), d.agents, d.proxies)
	k.Logf("%d first packets, %d sent again by TCP; %d names refused, %d packets dropped; %d observations that last", k.packets, k.resent, k.refused, k.strayed, len(k.told))
	if n := k.refusedUpstream.Load(); n > 0 {
		k.wrong("%d questions that no rule allows reached the server", n)
	}
	if d.agents == 0 || d.proxies == 0 || k.refused == 0 || k.strayed == 0 {
		k.wrong("too short to prove anything: %+v, %d refused, %d strayed", d, k.refused, k.strayed)
	}
}
