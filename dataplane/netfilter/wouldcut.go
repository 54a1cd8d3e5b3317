package netfilter

import (
	"net/netip"
	"slices"
	"strings"

	"github.com/google/nftables"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// path has the interfaces of a connection's first packet, as for matchIfname. One is empty if the host has that address
// itself, or no route to it.
type path struct{ in, out string }

// router finds paths in the thread's namespace.
type router map[netip.Addr]string

func (known router) interfaceTo(a netip.Addr) string {
	name, ok := known[a]
	if ok {
		return name
	}
	routes, err := netlink.RouteGet(a.AsSlice())
	if err == nil && len(routes) > 0 && routes[0].Type == unix.RTN_UNICAST { // the error says that there is no route
		name = nameOfIndex(native.AppendUint32(nil, uint32(routes[0].LinkIndex)))
	}
	known[a] = name
	return name
}

func (known router) pathOf(c Connection) path {
	out := known.interfaceTo(c.Server.Addr())
	if out == "" { // a busy server has many clients, so this saves most requests
		return path{}
	}
	return path{known.interfaceTo(c.Client), out}
}

// has reports whether the first packet of a connection matches.
func (s selector) has(c Connection, p path) bool {
	within := func(r netip.Prefix, a netip.Addr) bool { return !r.IsValid() || r.Contains(a) }
	hasPath := strings.HasPrefix(p.in, s.in) && strings.HasPrefix(p.out, s.out)
	hasAddresses := within(s.src, c.Client) && within(s.dst, c.Server.Addr())
	hasProtocol := s.protocol == 0 || s.protocol == c.Protocol
	hasPort := s.port == 0 || s.port == c.Server.Port()
	hasService := hasProtocol && hasPort
	return hasPath && hasAddresses && hasService
}

// dropsInTransit reports whether the chains of addTransit drop a new connection that the host has not translated.
func (c Config) dropsInTransit(conn Connection, p path) bool {
	family := conn.Client.BitLen() / 128
	closed := c.Transit.of(families[family])
	isIn := func(name string) bool { return p.in == name+"\x00" }
	isOnPath := func(name string) bool { return isIn(name) || p.out == name+"\x00" }
	isOwn := func(name string) bool { return strings.HasPrefix(p.in, name) || strings.HasPrefix(p.out, name) }
	isToCluster := func(r netip.Prefix) bool { return r.Contains(conn.Server.Addr()) }
	isGranted := func(s selector) bool { return s.has(conn, p) }
	switch {
	case p.in == "" || p.out == "":
		return false
	case slices.ContainsFunc(c.ownInterfaces(), isOwn), slices.ContainsFunc(c.Adopted, isOnPath), slices.ContainsFunc(c.Cluster, isToCluster):
		return false
	case slices.ContainsFunc(closed.Except, isIn), slices.ContainsFunc(c.grants[family].selectors, isGranted):
		return false
	}
	return closed.All || slices.ContainsFunc(closed.Only, isIn)
}

// acceptedByAll reports whether each of some base chains has a rule that surely accepts a connection.
func acceptedByAll(chains []string, rules []hostRule, c Connection, p path) bool {
	family := families[c.Client.BitLen()/128]
	ends := map[string]bool{}
	for _, r := range rules {
		if r.action == drops && r.hasFamily(family) && slices.Contains(chains, r.chain) {
			ends[r.chain] = true
		}
	}
	for _, r := range rules {
		isExact := !r.narrower && !r.inverted && !r.tracked
		matches := isExact && r.hasFamily(family) && r.has(c, p)
		if r.action == accepts && matches {
			delete(ends, r.chain)
		}
	}
	return len(ends) == 0
}

// Spared returns those of some connections that the host's present rules exempt from LimitTransit or LimitOpenings.
func (r *Rules) Spared(limit Limits, all []Connection) (spared map[Connection]bool, err error) {
	r.mu.Lock()
	config, opened, rules := r.config, r.opened(), slices.Concat(r.hostNFT, r.hostLegacy)
	config.grants = r.grants
	r.mu.Unlock()
	spared = map[Connection]bool{}
	return spared, r.inNetns(func(*nftables.Conn) error {
		routes := router{}
		for _, c := range all {
			p := routes.pathOf(c)
			isRouted := p.in != "" && p.out != "" // a link may be down for a while
			switch limit {
			case LimitTransit:
				spared[c] = isRouted && !config.dropsInTransit(c, p)
			case LimitOpenings:
				spared[c] = len(opened) > 0 && acceptedByAll(opened, rules, c, p)
			}
		}
		return nil
	})
}

// InTransit returns the connections in the kernel's conntrack that LimitTransit would cut, also idle ones.
func (r *Rules) InTransit() (all []Connection, err error) {
	r.mu.Lock()
	config := r.config
	config.grants = r.grants
	r.mu.Unlock()
	err = r.inNetns(func(*nftables.Conn) error {
		routes := router{}
		return eachConnection(config.Ranges, func(tracked *connection) {
			c := tracked.ends
			isGranted := tracked.translated && config.grants[c.Client.BitLen()/128].translated
			if tracked.holder.Addr.IsValid() || isGranted {
				return
			}
			p := routes.pathOf(c)
			isSwitched := p.in == p.out // br_netfilter tracks the frames of bridges too
			if !isSwitched && config.dropsInTransit(c, p) {
				all = append(all, c)
			}
		})
	})
	return all, err
}
