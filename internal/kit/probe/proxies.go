package probe

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/dataplane"
	"github.com/varve-net/varve/internal/kit/workload"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/projections"
)

const (
	proxiesEvery = 5 * time.Second
	proxiesWait  = 4 * time.Second // for all probes of a round
)

// Proxies probes the proxies that rules of this node's containers use. Without such rules it does nothing.
type Proxies struct {
	Kernel *dataplane.Dataplane
	// Tables returns the tables in force.
	Tables func() *projections.Tables
	// Ranges are the node's ranges for endpoints. A zero one is ignored.
	Ranges []netip.Prefix
	// Process returns why the process of the proxies does not work, or nil.
	Process func() error
	Logger  *slog.Logger

	client    *dataplane.Probe       // nil while no proxy is in use
	connected datapath.InterfaceSpec // of client; zero: it must be connected or repaired

	rounds
}

// proxy is something to probe.
type proxy struct {
	name string
	flag uint32 // of a policy that uses it
	ask  func(ctx context.Context, from Namespace, server netip.Addr) error
}

var proxies = []proxy{{"DNS proxy", abi.PolicyAsks, askDNS}, {"HTTP proxy", abi.PolicyRequests, askHTTP}}

// target is a proxy, in the address family of a range.
type target struct {
	proxy
	family netip.Prefix
}

// client and server are the addresses of a probe: the first and the last one of the range. So rules that trust the
// containers' addresses hold for it, and no packet leaves the node.
func (t target) client() netip.Addr { return t.family.Masked().Addr() }

func (t target) server() netip.Addr {
	b := t.client().AsSlice()
	for bit := t.family.Bits(); bit < 8*len(b); bit++ {
		b[bit/8] |= 0x80 >> (bit % 8)
	}
	last, _ := netip.AddrFromSlice(b) // it has the length of an address
	return last
}

// Check returns the result for `varve status`, at once.
func (p *Proxies) Check(context.Context) (string, error) {
	used, lost, err := p.result()
	switch {
	case err != nil:
		return "", err
	case lost > 0:
		return "the last probe was lost; it is repeated", nil
	case len(used) == 0 && len(p.targets()) > 0:
		return "rules need a proxy; the first probe has no result yet", nil
	case len(used) == 0:
		return "no rule needs a proxy", nil
	}
	return "probes pass the " + strings.Join(used, " and the "), nil
}

// Run probes until ctx ends.
func (p *Proxies) Run(ctx context.Context) {
	defer p.disconnect()
	for range timing.Every(ctx, proxiesEvery) {
		targets := p.targets()
		err := p.round(ctx, targets)
		if ctx.Err() != nil {
			return
		}
		var used []string
		for _, t := range targets {
			used = append(used, t.name)
		}
		if p.note(slices.Compact(used), err) {
			p.Logger.Error("probes of the proxies fail", "error", err)
		}
	}
}

// targets returns what the containers use, sorted by proxy.
func (p *Proxies) targets() (all []target) {
	for _, x := range proxies {
		for _, r := range p.Ranges {
			if t := (target{x, r}); r.IsValid() && p.isUsed(t) {
				all = append(all, t)
			}
		}
	}
	return all
}

func (p *Proxies) isUsed(t target) (used bool) {
	server := t.server()
	for row := range p.Tables().Endpoints.All() {
		v := row.Value
		addr := netip.AddrFrom16(v.IPv6)
		if server.Is4() {
			addr = netip.AddrFrom4(v.IPv4)
		}
		if addr == server { // possible only in IPv6. A probe must never reach a container
			return false
		}
		used = used || (!addr.IsUnspecified() && (v.Egress.Flags|v.Ingress.Flags)&t.flag != 0)
	}
	return used
}

// round probes all targets at the same time.
func (p *Proxies) round(ctx context.Context, targets []target) error {
	if len(targets) == 0 {
		p.disconnect()
		return nil
	}
	if err := p.connect(ctx, targets); err != nil {
		return fmt.Errorf("the proxies cannot be probed: %w", err)
	}
	ctx, cancel := context.WithTimeout(ctx, proxiesWait)
	defer cancel()
	errs := make([]error, len(targets))
	var asking sync.WaitGroup
	for i, t := range targets {
		asking.Go(func() {
			errs[i] = t.ask(ctx, p.client, t.server())
			if errs[i] == nil {
				errs[i] = askLoopback(ctx, p.client, t.server())
			}
		})
	}
	asking.Wait()
	var dead, causes []string
	for i, t := range targets {
		if errs[i] == nil {
			continue
		}
		dead = append(dead, fmt.Sprintf("%s (%s: %v)", t.name, familyName(t.family), errs[i]))
		if cause := p.cause(t, errs[i]); !slices.Contains(causes, cause) {
			causes = append(causes, cause)
		}
	}
	if len(dead) == 0 {
		return nil
	}
	p.connected = datapath.InterfaceSpec{} // somebody may have changed only the probe's interface
	return fmt.Errorf("containers cannot use the %s: %s", strings.Join(dead, ", "), strings.Join(causes, "; "))
}

func familyName(r netip.Prefix) string {
	if r.Addr().Is4() {
		return "IPv4"
	}
	return "IPv6"
}

// cause returns the likely reason for a failed probe, with the remedy.
func (p *Proxies) cause(t target, err error) string {
	switch {
	case errors.Is(err, errNoAnswer):
		return "the process `varve dns-proxy` is stopped or hangs; continue or end it"
	case errors.Is(err, errNotLooped):
		return "the host drops them at the loopback; check the sysctls rp_filter and accept_local of lo, and the input chain of its firewall"
	case p.Process() != nil:
		return "the process `varve dns-proxy` does not work; see the check dns"
	case !p.client.Routes(t.client(), t.server()):
		return fmt.Sprintf("the host's routing refuses packets with the mark %#x; check `ip rule`, and the sysctls rp_filter and src_valid_mark",
			abi.MarkToProxy)
	}
	return fmt.Sprintf("probably the host's firewall drops the packets; "+
		"let its input chain accept them, as with `iptables -I INPUT -m mark --mark %#x/%#x -j ACCEPT`",
		abi.MarkToProxy, abi.MarkMask)
}

// connect gives the client an address for each target.
func (p *Proxies) connect(ctx context.Context, targets []target) (err error) {
	var want datapath.InterfaceSpec
	for _, t := range targets {
		if t.client().Is4() {
			want.IPv4, want.Gateway4 = t.client(), workload.Gateway(t.family)
		} else {
			want.IPv6, want.Gateway6 = t.client(), workload.Gateway(t.family)
		}
	}
	if want == p.connected {
		return nil
	}
	if p.client == nil {
		p.client, err = p.Kernel.OpenProbe(datapath.HostPrefix)
		if err != nil {
			return err
		}
	}
	if err := p.client.Connect(ctx, want); err != nil {
		return err
	}
	p.connected = want
	return nil
}

func (p *Proxies) disconnect() {
	if p.client == nil {
		return
	}
	if err := p.client.Close(); err != nil {
		p.Logger.Warn("the interface for probes could not be removed", "error", err)
	}
	p.client, p.connected = nil, datapath.InterfaceSpec{}
}
