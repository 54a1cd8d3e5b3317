package kubernetes

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"sync"
	"time"

	"github.com/miekg/dns"
	"k8s.io/client-go/rest"

	"github.com/varve-net/varve/internal/kit/apiroute"
)

const (
	// nodeResolvConf is the node's own file. The chart mounts it if the pod's file names the cluster's DNS.
	nodeResolvConf = "/host/etc/resolv.conf"
	// stepTimeout is how long one source of names may take if another one follows. Go gives a query 5 seconds in all.
	stepTimeout = 2 * time.Second
	// silentFor is how long a DNS server that has not answered is asked only if no other one answers.
	silentFor = 15 * time.Second
)

// ResolveServiceNames makes all lookups of this process find the cluster's Services, also while no pod has a network.
// It does nothing outside the agent's pod. Call it before the first lookup.
func ResolveServiceNames() {
	if _, err := os.Stat(NodeTokenPath); err != nil {
		return
	}
	names := &serviceNames{client: sync.OnceValues(inCluster)}
	r := &resolver{service: names.lookup, others: names.dnsServers}
	if _, err := os.Stat(nodeResolvConf); err == nil {
		r.others = nodeServers
	}
	net.DefaultResolver.PreferGo, net.DefaultResolver.Dial = true, r.dial
}

// dialWithoutServices keeps the lookup of the API server's name from asking the API server.
func dialWithoutServices(config *rest.Config) {
	r := &resolver{others: nodeServers}
	const clientGoDefault = 30 * time.Second
	dialer := &net.Dialer{Timeout: clientGoDefault, KeepAlive: clientGoDefault, Resolver: &net.Resolver{PreferGo: true, Dial: r.dial}}
	dialer.ControlContext = apiroute.Control
	config.Dial = dialer.DialContext
}

// nodeServers returns the servers in nodeResolvConf, if the pod has that file.
func nodeServers(context.Context) (servers []string) {
	config, err := dns.ClientConfigFromFile(nodeResolvConf)
	if err != nil {
		return nil
	}
	for _, server := range config.Servers {
		servers = append(servers, net.JoinHostPort(server, config.Port))
	}
	return servers
}

// resolver answers the queries of Go's resolver. It tries the cluster's Services, then the server in the pod's
// resolv.conf, then the other servers.
type resolver struct {
	// service returns the Service with a name, or nil. If it is nil itself, no name is a Service.
	service func(ctx context.Context, name string) (*namedService, error)
	// others returns the servers that the pod's resolv.conf lacks: the cluster's or the node's.
	others func(context.Context) []string

	silent sync.Map // by server: the time.Time at which it last gave no answer
}

// dial is a Dial function for net.Resolver.
func (r *resolver) dial(ctx context.Context, _, server string) (net.Conn, error) {
	return &exchange{answer: func(query *dns.Msg) (*dns.Msg, error) { return r.answer(ctx, query, server) }}, nil
}

// maxAliases ends a loop of Services of the type ExternalName.
const maxAliases = 8

func (r *resolver) answer(ctx context.Context, query *dns.Msg, server string) (*dns.Msg, error) {
	asked := query.Copy()
	q := &asked.Question[0]
	asksForAddress := q.Qtype == dns.TypeA || q.Qtype == dns.TypeAAAA
	for i := 0; i < maxAliases && r.service != nil && asksForAddress; i++ {
		s, err := r.service(ctx, q.Name)
		if err != nil {
			return nil, err
		}
		if s == nil {
			break
		}
		if s.alias == "" {
			return addressResponse(query, s.addresses), nil
		}
		q.Name = dns.Fqdn(s.alias)
	}
	response, err := r.forward(ctx, asked, server)
	if err == nil {
		response.Question = query.Question
	}
	return response, err
}

func addressResponse(query *dns.Msg, addresses []netip.Addr) *dns.Msg {
	response := new(dns.Msg).SetReply(query)
	response.Authoritative = true
	q := query.Question[0]
	header := dns.RR_Header{Name: q.Name, Rrtype: q.Qtype, Class: dns.ClassINET}
	for _, a := range addresses {
		switch {
		case q.Qtype == dns.TypeA && a.Is4():
			response.Answer = append(response.Answer, &dns.A{Hdr: header, A: a.AsSlice()})
		case q.Qtype == dns.TypeAAAA && a.Is6():
			response.Answer = append(response.Answer, &dns.AAAA{Hdr: header, AAAA: a.AsSlice()})
		}
	}
	return response
}

// forward returns the response of the first server that knows the name, or else the first response.
func (r *resolver) forward(ctx context.Context, query *dns.Msg, server string) (first *dns.Msg, err error) {
	ask := func(server string, timeout time.Duration) (known bool) {
		response, failure := askServer(ctx, query, server, timeout)
		if failure != nil {
			r.silent.Store(server, time.Now())
			err = errors.Join(err, failure)
			return false
		}
		r.silent.Delete(server)
		known = response.Rcode == dns.RcodeSuccess
		if known || first == nil {
			first = response
		}
		return known
	}
	if !r.isSilent(server) && ask(server, stepTimeout) {
		return first, nil
	}
	for _, other := range r.others(ctx) {
		if other != server && !r.isSilent(other) && ask(other, stepTimeout) {
			return first, nil
		}
	}
	if first == nil {
		ask(server, silentFor) // it may only be slow
	}
	if first == nil {
		return nil, err
	}
	return first, nil
}

func (r *resolver) isSilent(server string) bool {
	at, ok := r.silent.Load(server)
	return ok && time.Since(at.(time.Time)) < silentFor
}

// askServer sends a query over UDP, and again over TCP if the response is truncated.
func askServer(ctx context.Context, query *dns.Msg, server string, timeout time.Duration) (*dns.Msg, error) {
	response, _, err := (&dns.Client{Timeout: timeout}).ExchangeContext(ctx, query, server)
	if response != nil && response.Truncated {
		response, _, err = (&dns.Client{Net: "tcp", Timeout: timeout}).ExchangeContext(ctx, query, server)
	}
	return response, err
}

// exchange is a connection for one query, with the framing of TCP. Go's resolver writes the query in one call, and
// uses only the methods below. An error of Write becomes that of the lookup.
type exchange struct {
	net.Conn
	answer   func(*dns.Msg) (*dns.Msg, error)
	response bytes.Buffer
}

func (e *exchange) Write(framed []byte) (int, error) {
	var query dns.Msg
	if err := query.Unpack(framed[2:]); err != nil {
		return 0, fmt.Errorf("DNS query: %w", err)
	}
	response, err := e.answer(&query)
	if err != nil {
		return 0, err
	}
	response.Compress = true
	packed, err := response.Pack()
	e.response.Write(append(binary.BigEndian.AppendUint16(nil, uint16(len(packed))), packed...))
	return len(framed), err
}

func (e *exchange) Read(b []byte) (int, error)  { return e.response.Read(b) }
func (e *exchange) SetDeadline(time.Time) error { return nil } // the context of dial has it too
func (e *exchange) Close() error                { return nil }
