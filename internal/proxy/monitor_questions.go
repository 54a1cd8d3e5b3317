//go:build linux

package proxy

import (
	"bytes"
	"context"
	"encoding/json"
	"net/netip"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/internal/flows"
	dnsproxy "github.com/varve-net/varve/internal/proxy/dns"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/projections"
)

const (
	// questionsDir is the folder of the log of questions, in that of the proxy.
	questionsDir = "log"
	// tallyEvery is how long equal questions are added up before they are counted.
	tallyEvery = 200 * time.Millisecond
	// maxTallies is how many different questions are explained in that time. The record lists the others as missing.
	maxTallies = 2048
)

// questions reads the proxy's log of DNS questions, so the proxy does no more work for the flow record. The agent
// shares the processors with it. So it decodes only the first of equal questions, and counts the others.
type questions struct {
	*MonitorEvents
	mu      sync.Mutex
	key     []byte
	tallies map[string]*tally
	shares  map[string]int // number of tallies, by the client's address
	missed  uint64

	tallied chan struct{} // there is something to flush
}

// tally adds up equal questions.
type tally struct {
	first     *flows.ExplainedEvent
	count     uint64
	latencyNS int64
	lastTime  []byte
}

func newQuestions(x *MonitorEvents) *questions {
	return &questions{MonitorEvents: x, tallies: map[string]*tally{}, shares: map[string]int{}, tallied: make(chan struct{}, 1)}
}

// follow reads each question that the node's proxy handles from now on.
func (q *questions) follow(ctx context.Context) {
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() {
		for {
			select {
			case <-ctx.Done():
				return
			case <-q.tallied:
			}
			if timing.Tick(ctx, tallyEvery) {
				q.flush()
			}
		}
	})
	for ctx.Err() == nil {
		err := dnsproxy.FollowLog(ctx, filepath.Join(q.cfg.ProxyDir, questionsDir), func(line []byte) error { q.read(line); return nil })
		if err == nil {
			return
		}
		q.cfg.Logger.Warn("some DNS questions are missing in the flow record; it continues with new ones", "error", err)
		timing.Sleep(ctx, requestsPause)
	}
}

// questionLine has parts of a line of the log. The proxy writes its fields in the order of [].
type questionLine struct {
	time, client []byte
	clientPort   int
	asked        []byte // from the server to the code of the answer, and the problem
	addresses    int
	latencyNS    int64
}

// cutQuestion returns false for a line that is incomplete, after a crash. No name contains one of the separators,
// because its quotes are escaped.
func cutQuestion(line []byte) (l questionLine, ok bool) {
	rest, ok1 := bytes.CutPrefix(line, []byte(`{"time":"`))
	l.time, rest, _ = bytes.Cut(rest, []byte(`"`))
	_, rest, _ = bytes.Cut(rest, []byte(`,"client":"`))
	client, rest, _ := bytes.Cut(rest, []byte(`"`))
	port, total := bytes.LastIndexByte(client, ':'), bytes.LastIndex(rest, []byte(`,"total_ns":`))
	if !ok1 || port < 0 || total < 0 {
		return l, false
	}
	l.client, l.asked = client[:port], rest[:total]
	l.clientPort, _ = strconv.Atoi(string(client[port+1:]))                                                     // a number
	l.latencyNS, _ = strconv.ParseInt(string(bytes.TrimRight(rest[total+len(`,"total_ns":`):], "}\n")), 10, 64) // a number
	l.asked, _, _ = bytes.Cut(l.asked, []byte(`,"upstream_ns":`))
	if before, ttls, found := bytes.Cut(l.asked, []byte(`,"ttl_seconds":`)); found {
		l.addresses = 1 + bytes.Count(ttls, []byte(","))
		l.asked, _, _ = bytes.Cut(before, []byte(`,"addresses":`))
	}
	return l, true
}

// read adds one line of the log.
func (q *questions) read(line []byte) {
	listens := q.hasListeners()
	if !listens && !q.counts() {
		return
	}
	l, ok := cutQuestion(line)
	if !ok {
		return
	}
	dialled := q.dialledIn(&l)
	q.mu.Lock()
	defer q.mu.Unlock()
	q.key = strconv.AppendInt(append(append(q.key[:0], l.client...), l.asked...), int64(l.addresses), 10)
	q.key = dialled.AppendTo(append(q.key, ' '))
	t := q.tallies[string(q.key)]
	if t == nil {
		// A client may have only as many tallies as are still free.
		if len(q.tallies)+q.shares[string(l.client)] >= maxTallies {
			q.missed++
			q.lose()
			return
		}
		first := q.explain(line, dialled)
		if first == nil {
			return
		}
		timing.Wake(q.tallied)
		t = &tally{first: first}
		q.tallies[string(q.key)] = t
		q.shares[string(l.client)]++
	}
	t.count++
	t.latencyNS += l.latencyNS
	t.lastTime = append(t.lastTime[:0], l.time...)
	if listens {
		e := t.event(l.latencyNS)
		e.SrcPort = uint16(l.clientPort)
		q.publish(e)
	}
}

// dialledIn returns the Service's address that the client of a line has dialled, as [MonitorEvents.dialledBy] does.
func (q *questions) dialledIn(l *questionLine) netip.AddrPort {
	if q.cfg.Dialled == nil {
		return netip.AddrPort{}
	}
	_, rest, _ := bytes.Cut(l.asked, []byte(`"server":"`))
	server, rest, _ := bytes.Cut(rest, []byte(`"`))
	protocol := policy.ProtoUDP
	if bytes.HasPrefix(rest, []byte(`,"protocol":"tcp"`)) {
		protocol = policy.ProtoTCP
	}
	return q.dialledBy(string(l.client)+":"+strconv.Itoa(l.clientPort), string(server), protocol)
}

// event returns a copy of the first event, with the time of the last question.
func (t *tally) event(latencyNS int64) *flows.ExplainedEvent {
	e, r := *t.first, *t.first.Request
	e.Request, r.LatencyNS = &r, latencyNS
	if at, err := time.Parse(time.RFC3339Nano, string(t.lastTime)); err == nil {
		e.TimeNS = max(e.TimeNS, at.UnixNano())
	}
	return &e
}

// flush counts the questions that were added up.
func (q *questions) flush() {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, t := range q.tallies {
		e := t.event(t.latencyNS)
		if f, ok := e.Flow(); ok {
			f.FirstNS, f.Count = t.first.TimeNS, t.count
			q.count(e, &f, holderOf(e))
		}
	}
	if q.missed > 0 && q.cfg.Recorded != nil {
		q.cfg.Recorded.Overflow(q.missed)
	}
	q.missed = 0
	clear(q.tallies)
	clear(q.shares)
}

// explain returns a line as an event of the connection to the DNS server, or nil if the line is invalid.
func (q *questions) explain(line []byte, dialled netip.AddrPort) *flows.ExplainedEvent {
	var e dnsproxy.Entry
	if json.Unmarshal(line, &e) != nil {
		return nil
	}
	client, err := netip.ParseAddrPort(e.Client)
	server, err2 := netip.ParseAddrPort(e.Server)
	if err != nil || err2 != nil {
		return nil
	}
	of := datapath.Event{
		Type: abi.EventNewFlow, Direction: abi.Egress, Protocol: policy.ProtoUDP,
		Src: client.Addr(), SrcPort: client.Port(), Dst: server.Addr(), DstPort: server.Port(), Row: e.Row, Dialled: dialled,
	}
	if e.Protocol == "tcp" {
		of.Protocol = policy.ProtoTCP
	}
	setVerdict(&of, e.Verdict)
	question := func(with *flows.Explainer, tables *projections.Tables) *flows.ExplainedEvent {
		if tables != nil {
			of.SrcPeer, of.DstPeer = tables.PeerOf(of.Src), tables.PeerOf(of.Dst)
		}
		return with.ExplainDNSQuery(of)
	}
	_, tables := q.cfg.InForce()
	explained := q.asOf(e.Time.UnixNano(), question(q.explainer, tables), question)
	explained.TimeNS = e.Time.UnixNano()
	if e.Name != "." {
		e.Name = strings.TrimSuffix(e.Name, ".")
	}
	explained.Request = &flows.ExplainRequest{Verdict: e.Verdict, Addresses: len(e.Addresses), Request: flows.Request{
		Protocol: flows.ProtocolDNS, Host: e.Name, QueryType: e.Type, RCode: uint16(e.RCode), Rule: e.Rule, Problem: e.Problem,
	}}
	return explained
}
