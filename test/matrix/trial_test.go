package matrix

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testwait"
)

// portsPerTrial is how many ports a trial may use. Late packets and flows of other trials have other ports.
const portsPerTrial = 3

// trial runs one combination in a topology. The trials of a topology run one after the other.
type trial struct {
	testcluster.Test
	combination
	w *topology

	family int    // index into a dual
	port   uint16 // the first port of the server
	// outsideAddr is new in each trial, since senders remember the MTU of the path to an address.
	outsideAddr netip.Addr
	client      place

	judge      *node // the node that has the rule
	from, to   peer  // the ends, as the judge sees them
	translated bool  // the judge sees the server's own port

	arrived sync.Map // has each arrival, with its source unless it is a DNS query
	sources sync.Map // has each [source] of an HTTP request or a DNS query
}

func newTrial(t testing.TB, w *topology, c combination, number int) *trial {
	x := &trial{
		Test: testcluster.Test{TB: t}, combination: c, w: w, judge: w.here,
		port: firstPort + uint16(number%(nodePorts/portsPerTrial)*portsPerTrial),
	}
	if c.has(ipv6) {
		x.family = 1
	}
	x.outsideAddr = outsideRange(x.family, c.has(tun), c.has(long)).Addr()
	for range number + 1 {
		x.outsideAddr = x.outsideAddr.Next()
	}
	if c.has(egress) {
		x.judge = x.clientNode()
	}
	x.client, x.from = x.clientPlace(), x.clientPeer(x.judge)
	x.to, x.translated = x.serverPeer(x.judge)
	return x
}

// limit returns a context that ends after this time, or with the trial.
func (x *trial) limit(d time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(x.Context(), d)
	x.Cleanup(cancel)
	return ctx
}

func (x *trial) protocol() value {
	if x.has(udp) {
		return udp
	}
	return tcp
}

// protocolAt returns the protocol of a port of the server. In a conversation, only DNS may use UDP.
func (x *trial) protocolAt(port uint16) value {
	if x.combination[httpDimension] != "" && port != x.port {
		return tcp
	}
	return x.protocol()
}

func (x *trial) direction() value {
	if x.has(egress) {
		return egress
	}
	return ingress
}

// judgedPort returns the port that the judge sees in place of a port of the server.
func (x *trial) judgedPort(port uint16) uint16 {
	if x.translated {
		return port
	}
	return x.target(port).Port()
}

// addOutsideAddr gives the machine outside the address of this trial, if it takes part.
func (x *trial) addOutsideAddr() {
	if x.has(outside, outsideAddress, dnsRule) {
		x.Must(runScript(x.w.outside, "", "ip", "address", "add", x.outsideAddr.String(), "dev", "lo", "nodad"))
	}
}

func (x *trial) run() {
	x.w.wire.begin(x.fromHost())
	for _, n := range x.w.nodes() {
		n.flows.forget()
	}
	x.addOutsideAddr()
	if x.has(dnsRule) {
		x.serveDNS(x.serverPlace(), x.port, x.outsideAddr)
		x.serve(x.outsidePlace(), x.port+1)
		x.serve(x.outsidePlace(), x.port+2)
	} else {
		x.serve(x.serverPlace(), x.port)
		x.serve(x.serverPlace(), x.port+1)
	}
	x.openWay(x.port, x.port+1)
	rules, attempts := x.plan()
	if rules != "" {
		x.applyPolicy(rules)
	}
	var failures error
	for _, a := range attempts {
		c := x.connectionOf(a)
		checkPath := x.watchPath(c)
		if err := errors.Join(x.checkPackets(c), checkPath(), x.checkVerdict(c), x.checkWhy(c), x.checkPeers(c)); err != nil {
			failures = errors.Join(failures, fmt.Errorf("%s %s, want %q: %w", c.target, a.name, a.want, err))
		}
	}
	if err := errors.Join(failures, x.checkSources(), x.w.wire.leaked(), x.w.checkFrames()); err != nil {
		x.Error(err)
	}
	if x.Failed() {
		x.Logf("rules at %s: %s\nflows:\n%s", x.judge.Name, rules, strings.Join(x.describeFlows(), "\n"))
	}
}

// connection is an attempt with its way, and with what the judge sees of it.
type connection struct {
	attempt
	target     netip.AddrPort
	to         peer
	judgedPort uint16
	question   bool // it asks a DNS server
}

func (x *trial) connectionOf(a attempt) connection {
	if x.has(dnsRule) && a.port != x.port {
		return connection{a, netip.AddrPortFrom(x.outsideAddr, a.port), peer{entity: entityWorld, addr: x.outsideAddr}, a.port, false}
	}
	return connection{a, x.target(a.port), x.to, x.judgedPort(a.port), x.has(dnsRule)}
}

// checkPackets makes the connection. It waits for the answer, and for the flow in the judge's record. A
// connection counts as dropped only if the record says so, never because it is slow.
func (x *trial) checkPackets(c connection) error {
	ctx, cancel := context.WithTimeout(x.Context(), *patience)
	defer cancel()
	send := x.exchange
	if c.question {
		send = x.lookUp
	}
	var err error
	switch c.want {
	case passes, audited:
		if err := send(ctx, c.target, c.name); err != nil {
			return fmt.Errorf("no answer: %w", err)
		}
		return x.awaitFlow(ctx, c)
	case refused:
		if err := send(ctx, c.target, c.name); !errors.Is(err, errRefused) {
			return fmt.Errorf("it is not refused; the client's error is %v", err)
		}
		err = x.awaitFlow(ctx, c)
	default:
		recorded := make(chan error, 1)
		go func() {
			recorded <- x.awaitFlow(ctx, c)
			cancel()
		}()
		if send(ctx, c.target, c.name) == nil {
			return errors.New("the server has answered")
		}
		err = <-recorded
	}
	if _, ok := x.arrived.Load(arrival{c.port, c.name}); ok {
		return errors.New("the server has got it")
	}
	return err
}

// flowsOf returns the judge's flows of a connection.
func (x *trial) flowsOf(c connection) []*varvev1.Flow {
	return slices.DeleteFunc(x.judge.flows.all(), func(f *varvev1.Flow) bool {
		r := f.Request
		otherRequest := r != nil && r.Host != c.name && r.Path != "/"+c.name
		return f.Port != uint32(c.judgedPort) || !strings.EqualFold(f.Protocol, string(x.protocol())) || otherRequest
	})
}

// awaitFlow waits until the judge's record has the connection, with the right verdict and reason.
func (x *trial) awaitFlow(ctx context.Context, c connection) error {
	// Questions have a log of their own. Without a policy for it, a node records only flows of its containers.
	local := func(p peer) bool { return p.container != nil && p.container.node == x.judge }
	if c.question || (!local(x.from) && !local(c.to) && (!x.has(nodeRule) || !x.nodeJudges())) {
		return nil
	}
	verdict, reason := "DROPPED", c.want
	switch c.want {
	case passes:
		verdict, reason = "FORWARDED", ""
	case audited:
		verdict, reason = "AUDIT", notAllowed
	case refused:
		reason = notAllowed
	}
	return testwait.Poll(ctx, func(context.Context) error {
		if !slices.ContainsFunc(x.flowsOf(c), func(f *varvev1.Flow) bool { return f.Verdict == verdict && f.DropReason == string(reason) }) {
			return fmt.Errorf("observe has no flow %s %q", verdict, reason)
		}
		return nil
	})
}

// checkPeers checks whom the judge's record names.
func (x *trial) checkPeers(c connection) error {
	for _, f := range x.flowsOf(c) {
		if !x.from.is(f.Source, x.judge) || !c.to.is(f.Destination, x.judge) {
			return fmt.Errorf("observe names other peers than {%s} {%s}: %s", x.from.selector("from"), c.to.selector("to"), describe(f))
		}
		if f.Verdict == "DROPPED" && f.DropReason == "" {
			return fmt.Errorf("observe names no reason: %s", describe(f))
		}
	}
	return nil
}

// checkVerdict asks the judge what `varve policy verdict` asks.
func (x *trial) checkVerdict(c connection) error {
	q := &varvev1.VerdictRequest{From: x.from.addr.String(), To: c.to.addr.String(), Port: fmt.Sprintf("%d/%s", c.judgedPort, x.protocol())}
	if x.has(socketIP, packetIP) && c.to.container != nil {
		q.To, q.Port = c.target.Addr().String(), fmt.Sprintf("%d/%s", c.target.Port(), x.protocol())
	}
	q.Request = x.requestOf(c)
	got, err := x.judge.Client.Policies.Verdict(x.Context(), connect.NewRequest(q))
	if err != nil {
		return fmt.Errorf("policy verdict %v: %w", q, err)
	}
	// The verdict about a DNS server is about the connection, whatever name the client asks for.
	allowed := c.want == passes || c.want == audited || c.question
	if v := got.Msg; v.Allowed != allowed || v.Audited != (c.want == audited) {
		return fmt.Errorf("policy verdict %v says allowed %t, audited %t; egress: %s; ingress: %s",
			q, v.Allowed, v.Audited, v.Egress.GetReason(), v.Ingress.GetReason())
	}
	return nil
}

// requestOf returns what the client sends over a connection, if a rule looks at it.
func (x *trial) requestOf(c connection) *varvev1.RequestQuestion {
	switch {
	case x.has(httpRule):
		return &varvev1.RequestQuestion{Method: "POST", Path: "/" + c.name}
	case x.has(tlsRule):
		return &varvev1.RequestQuestion{ServerName: c.name}
	}
	return nil
}

// checkWhy asks the judge what `varve audit why` asks, about the address that the client has dialled.
func (x *trial) checkWhy(c connection) error {
	q := &varvev1.WhyRequest{
		From: x.from.addr.String(), To: c.target.Addr().String(),
		Port: fmt.Sprintf("%d/%s", c.target.Port(), x.protocol()), Request: x.requestOf(c),
	}
	if c.question {
		q.Request = &varvev1.RequestQuestion{DnsName: c.name}
	}
	want := "denied"
	if c.want == passes || c.want == audited {
		want = "allowed"
	}
	// The log gets a learned address a moment after the kernel.
	return testwait.Poll(x.limit(*patience), func(context.Context) error {
		got, err := x.judge.Client.Audit.Why(x.Context(), connect.NewRequest(q))
		if err != nil {
			return fmt.Errorf("audit why %v: %w", q, err)
		}
		// The log does not know what is behind a host port, and the answer must say so.
		why := got.Msg
		if why.Outcome != want && !(x.has(hostPort) && strings.Contains(why.Caveat, "host port")) {
			return fmt.Errorf("audit why %v says %s: %s %s", q, why.Outcome, why.Explanation, why.Caveat)
		}
		return nil
	})
}

// describeFlows returns the different flows of all nodes during the trial.
func (x *trial) describeFlows() (lines []string) {
	for _, n := range x.w.nodes() {
		for _, f := range n.flows.all() {
			if line := describe(f); !slices.Contains(lines, line) {
				lines = append(lines, line)
			}
		}
	}
	return lines
}
