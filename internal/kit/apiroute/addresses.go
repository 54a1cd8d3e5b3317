package apiroute

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net"
	"net/netip"
	"net/url"
	"slices"
	"strconv"
	"strings"
)

const (
	// serviceName is in each API server's certificate. A seen address often is not, and may since belong to a kubelet
	// with a certificate of the same CA.
	serviceName = "kubernetes.default.svc"
	// maxSeen is how many addresses are remembered.
	maxSeen = 8
)

// target is an address at which the API server may answer.
type target struct {
	host         string // with the port
	serverName   string // for TLS; empty: the host
	untranslated bool   // see [Control]
}

// ParseURLs returns host and port of each URL in a list that is separated by spaces or commas.
func ParseURLs(list string) (hosts []string, err error) {
	for text := range strings.FieldsSeq(strings.ReplaceAll(list, ",", " ")) {
		host, ok := hostOfURL(text)
		if !ok {
			return nil, fmt.Errorf("%q is no URL of an API server; give one such as https://192.0.2.1:6443 or https://[2001:db8::1]:6443", text)
		}
		hosts = append(hosts, host)
	}
	return hosts, nil
}

func hostOfURL(text string) (string, bool) {
	host := strings.TrimSuffix(strings.TrimPrefix(text, "https://"), "/")
	u, err := url.Parse("https://" + host)
	if err != nil || u.Host != host || u.Hostname() == "" {
		return "", false
	}
	port := cmp.Or(u.Port(), "443")
	number, err := strconv.ParseUint(port, 10, 16)
	withPort := net.JoinHostPort(u.Hostname(), port)
	return withPort, err == nil && number > 0 && strings.HasPrefix(withPort, host)
}

// Prefer sets the hosts that a search tries first, as [ParseURLs] returns them.
func (r *Router) Prefer(hosts []string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.hosts = hosts
}

// targets returns all addresses, the preferred one first. The caller must hold the lock.
func (r *Router) targets() (all []target) {
	for _, host := range r.hosts {
		all = append(all, target{host: host})
	}
	if !slices.Contains(r.hosts, r.config.Host) {
		all = append(all, target{host: r.config.Host})
	}
	for _, server := range r.seen {
		all = append(all, target{host: server.String(), serverName: serviceName})
	}
	if _, err := netip.ParseAddrPort(r.config.Host); err == nil { // it may be the ClusterIP
		all = append(all, target{host: r.config.Host, untranslated: true})
	}
	return all
}

// newestFirst returns a new list of at most maxSeen different addresses.
func newestFirst(newer, older []netip.AddrPort) (all []netip.AddrPort) {
	for _, server := range slices.Concat(newer, older) {
		if server.IsValid() && len(all) < maxSeen && !slices.Contains(all, server) {
			all = append(all, server)
		}
	}
	return all
}

// serversInSlice returns the addresses in the JSON of an EndpointSlice. Any other text has none.
func serversInSlice(text []byte) (servers []netip.AddrPort) {
	var slice struct {
		Endpoints []struct{ Addresses []netip.Addr }
		Ports     []struct{ Port uint16 }
	}
	if json.Unmarshal(text, &slice) != nil || len(slice.Ports) == 0 {
		return nil
	}
	for _, endpoint := range slice.Endpoints {
		for _, address := range endpoint.Addresses {
			servers = append(servers, netip.AddrPortFrom(address, slice.Ports[0].Port))
		}
	}
	return servers
}
