package matrix

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/miekg/dns"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/testkit/testwait"
	"github.com/varve-net/varve/internal/x/timing"
)

// Clients and nodes have only a few ephemeral ports. A conversation uses each one several times.
const (
	firstSourcePort = 40000
	sourcePorts     = 128
	longRounds      = 5 * sourcePorts / 2
	// keptConnections stay open through all rounds, so that a port is also used twice at the same time.
	keptConnections = 16
	// datagramsPerRound queries let the DNS proxy open 20 sockets: it uses each one for 64 queries.
	datagramsPerRound = 4
	// roundPause makes a turn through the free ports last two seconds. Only then Linux takes a port in TIME_WAIT again.
	roundPause = 20 * time.Millisecond
)

// fewPorts returns the sysctls of clients and nodes.
func fewPorts() map[string]string {
	return map[string]string{
		"net.ipv4.ip_local_port_range": fmt.Sprint(firstSourcePort, firstSourcePort+sourcePorts-1),
		"net.ipv4.tcp_tw_reuse":        "1",
	}
}

// conversation is a trial in which a client uses a DNS server and an HTTP server, both by the same way. The client
// sends nothing twice, so each lost datagram is an error.
type conversation struct {
	*trial
	dnsPort, httpPort uint16         // of the server
	closedPort        uint16         // of the node here; no host policy allows it
	used              map[source]int // how many sockets of the client have had a port
	kept              []net.Conn     // open through all rounds
}

// converseLong runs a conversation that uses each source port again.
func converseLong(t *trial) {
	t.Must(setSysctls(t.client.ns, fewPorts()))
	x := newConversation(t)
	err := x.talk(longRounds)
	if err == nil {
		err = x.wantReusedPorts()
	}
	x.finish(err)
}

// newConversation starts the servers, and applies the service and the policies.
func newConversation(t *trial) *conversation {
	x := &conversation{trial: t, dnsPort: t.port, httpPort: t.port + 1, closedPort: t.port + 2, used: map[source]int{}}
	x.w.wire.begin(false)
	for _, n := range x.w.nodes() {
		n.flows.forget()
	}
	x.addOutsideAddr()
	x.serveDNS(x.serverPlace(), x.dnsPort, x.outsideAddr)
	x.serve(x.serverPlace(), x.httpPort)
	x.openWay(x.dnsPort, x.httpPort)
	x.applyRules()
	return x
}

// finish reports the error of the rounds, and checks that the rules were enforced meanwhile.
func (x *conversation) finish(err error) {
	if err == nil {
		err = errors.Join(x.wantRefusals(), x.wantClosedNode(), x.wantKeptWithoutRules())
	}
	if err := errors.Join(err, x.wantNoDrops(), x.w.wire.leaked(), x.w.checkFrames()); err != nil {
		x.Error(err)
	}
}

// talk runs some rounds, up to the first error.
func (x *conversation) talk(rounds int) error {
	for round := range rounds {
		if err := x.resolve(); err != nil {
			return fmt.Errorf("round %d: DNS: %w", round, err)
		}
		conn, err := x.connect(x.httpPort)
		if err == nil && round < keptConnections {
			x.kept = append(x.kept, conn)
		} else if err == nil {
			err = x.requestAndEnd(conn, round)
		}
		if err == nil {
			err = x.request(x.kept[round%len(x.kept)], mine, 40, false)
		}
		if err != nil {
			return fmt.Errorf("round %d: HTTP: %w", round, err)
		}
		timing.Sleep(x.Context(), roundPause) //testwait:other Linux keeps a port for some time
	}
	return nil
}

// connect opens a socket to a port of the server. It is closed when the trial ends, at the latest.
func (x *conversation) connect(port uint16) (net.Conn, error) {
	conn, err := x.client.dial(x.Context(), x.protocolAt(port), x.target(port))
	if err != nil {
		return nil, err
	}
	x.used[source{port, netip.MustParseAddrPort(conn.LocalAddr().String()).Port()}]++
	return conn, nil
}

// resolve sends the DNS queries of one round.
func (x *conversation) resolve() error {
	queries := 1
	if x.has(udp) {
		queries = datagramsPerRound
	}
	for range queries {
		if err := x.query(mine); err != nil {
			return err
		}
	}
	return nil
}

// query sends one DNS query from a new socket, as resolvers do.
func (x *conversation) query(name string) error {
	conn, err := x.connect(x.dnsPort)
	if err != nil {
		return err
	}
	defer conn.Close()
	client := dns.Client{Timeout: *patience}
	response, _, err := client.ExchangeWithConn(x.queryFor(name), &dns.Conn{Conn: conn})
	if err != nil {
		return err
	}
	return checkResponse(response)
}

// request sends a request with a body of some bytes, and compares the response. With last, the server closes the connection.
func (x *conversation) request(conn net.Conn, path string, size int, last bool) error {
	body := bytes.Repeat([]byte(payload), size/len(payload))
	request, err := http.NewRequestWithContext(x.Context(), http.MethodPost, "http://server/"+path, bytes.NewReader(body))
	if err != nil {
		return err
	}
	request.Close = last
	if err := conn.SetDeadline(time.Now().Add(*patience)); err != nil {
		return err
	}
	response, err := roundTrip(conn, request)
	if err == nil && !bytes.Equal(response, body) {
		err = fmt.Errorf("%d bytes were sent, and %d other bytes came back", len(body), len(response))
	}
	return err
}

// requestAndEnd sends one request. By turns the server closes the connection, the client closes it, or the client resets it.
func (x *conversation) requestAndEnd(conn net.Conn, round int) error {
	defer conn.Close()
	size := 40
	if round%16 == 0 {
		size = 100_000
	}
	serverCloses, clientResets := round%3 == 0, round%3 == 1
	if err := x.request(conn, mine, size, serverCloses); err != nil {
		return err
	}
	var err error
	if serverCloses {
		_, err = io.Copy(io.Discard, conn)
	} else if clientResets {
		err = conn.(*net.TCPConn).SetLinger(0)
	}
	return err
}

// wantReusedPorts fails if the conversation has proved too little. The client must have used ports again, and a
// proxy must have used some of these too.
func (x *conversation) wantReusedPorts() error {
	proxied := map[uint16]bool{x.dnsPort: x.hasDNSRule(), x.httpPort: !x.has(noHTTPRule)}
	for port, byProxy := range proxied {
		atOwnNode := x.has(nodeAddress, hostPort) && x.has(containerHere)
		if atOwnNode && x.protocolAt(port) == tcp {
			byProxy = false // for a server at its own node, a proxy takes other ports
		}
		if x.has(masquerade) && x.has(outsideAddress) {
			byProxy = false // the server sees only the ports of SNAT
		}
		var again, shared int
		for from, sockets := range x.used {
			if from.server != port || sockets < 2 {
				continue
			}
			again++
			if _, ok := x.sources.Load(from); ok {
				shared++
			}
		}
		if again < sourcePorts/4 || (byProxy && shared == 0) {
			return fmt.Errorf("port %d: the client has used %d source ports again, and the server has seen %d of these", port, again, shared)
		}
	}
	return nil
}

// wantRefusals checks that each rule for DNS and HTTP refuses what it does not allow, and that nothing else does.
func (x *conversation) wantRefusals() error {
	check := func(port uint16, name string, wantRefused bool, err error) error {
		_, arrived := x.arrived.Load(arrival{port, name})
		asWanted := err == nil && arrived
		if wantRefused {
			asWanted = errors.Is(err, errRefused) && !arrived
		}
		if asWanted {
			return nil
		}
		return errors.Join(fmt.Errorf("%s: want refused: %t; the server has got it: %t", name, wantRefused, arrived), err)
	}
	failures := check(x.dnsPort, theirs, x.hasDNSRule(), x.query(theirs))
	for path, wantRefused := range map[string]bool{clientsPath: x.hasServerHTTPRule(), serversPath: x.hasClientHTTPRule()} {
		conn, err := x.connect(x.httpPort)
		if err == nil {
			err = x.request(conn, path, 40, false)
		}
		failures = errors.Join(failures, check(x.httpPort, path, wantRefused, err))
	}
	return failures
}

// wantKeptWithoutRules checks that open connections outlast the client's HTTP rules.
func (x *conversation) wantKeptWithoutRules() error {
	if !x.hasClientHTTPRule() {
		return nil
	}
	const open = `{apiVersion: cilium.io/v2, kind: CiliumNetworkPolicy, metadata: {name: %s},
		spec: {endpointSelector: {matchLabels: {app: %[1]s}}, egress: [{toEntities: [all]}]}}`
	client := x.w.clients[x.clientNode()]
	x.w.Varve(client.node.Machine, "policy", "apply", "-f", x.w.File("open.yaml", fmt.Sprintf(open, client.name)))
	for _, conn := range x.kept {
		if err := x.request(conn, mine, 40, false); err != nil {
			return fmt.Errorf("without the client's rules: %w", err)
		}
	}
	return nil
}

// wantClosedNode checks that the host policy, if there is one, drops a connection from outside.
func (x *conversation) wantClosedNode() error {
	if !x.has(hasHostPolicy) {
		return nil
	}
	ctx := x.limit(*patience)
	stranger := place{ns: x.w.outside}
	if _, err := stranger.dial(ctx, tcp, netip.AddrPortFrom(x.nodeAddr(x.w.here), x.closedPort)); err != nil {
		return err
	}
	isDrop := func(f *varvev1.Flow) bool {
		return f.Port == uint32(x.closedPort) && f.DropReason == string(notAllowed)
	}
	return testwait.Poll(ctx, func(context.Context) error {
		if !slices.ContainsFunc(x.w.here.flows.all(), isDrop) {
			return fmt.Errorf("the host policy has dropped nothing at port %d", x.closedPort)
		}
		return nil
	})
}

// wantNoDrops checks that no node has reported a dropped packet. TCP would hide the loss.
func (x *conversation) wantNoDrops() error {
	var drops []string
	for _, n := range x.w.nodes() {
		for _, f := range n.flows.all() {
			refusal := f.Request != nil || f.Dns != nil || f.Port == uint32(x.closedPort)
			if f.Verdict == "DROPPED" && !refusal {
				drops = append(drops, describe(f))
			}
		}
	}
	if len(drops) == 0 {
		return nil
	}
	return fmt.Errorf("%d flows were dropped, first:\n%s", len(drops), strings.Join(drops[:min(len(drops), 5)], "\n"))
}
