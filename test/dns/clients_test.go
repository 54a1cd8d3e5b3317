package dns

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"
)

var statusRE = regexp.MustCompile(`status: (\w+)`)

// dig runs dig in a pod. It returns the code of the answer, its sorted addresses, and the whole output.
func (s *stage) dig(p *pod, server netip.Addr, name, kind string, args ...string) (code string, addresses []netip.Addr, out string) {
	s.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	args = append([]string{"-r", "+tries=1", "+time=30", "@" + server.String(), name, kind}, args...)
	out, err := p.Output(ctx, "dig", args...)
	s.Must(err)
	m := statusRE.FindStringSubmatch(out)
	if m == nil {
		s.Fatalf("dig %v: %s", args, out)
	}
	for line := range strings.Lines(out) {
		f := strings.Fields(line)
		if len(f) == 5 && !strings.HasPrefix(line, ";") && (f[3] == "A" || f[3] == "AAAA") {
			addresses = append(addresses, netip.MustParseAddr(f[4]))
		}
	}
	slices.SortFunc(addresses, netip.Addr.Compare)
	return m[1], addresses, out
}

// resolves checks with dig that a server returns the IPv4 and IPv6 addresses of a name.
func (s *stage) resolves(p *pod, server netip.Addr, name string, want addrs) {
	s.Helper()
	for i, kind := range []string{"A", "AAAA"} {
		code, got, out := s.dig(p, server, name, kind)
		if code != "NOERROR" || !slices.Contains(got, want[i]) {
			s.Fatalf("%s of %s from %s: want %s:\n%s", kind, name, server, want[i], out)
		}
	}
}

// opens looks up short.domain.com and connects to its address. If the machine is so busy that the address may
// have closed meanwhile, it tries again.
func (s *stage) opens(p *pod, server, to netip.Addr) net.Conn {
	s.Helper()
	for {
		asked := time.Now()
		s.resolves(p, server, "short.domain.com", site(301))
		late := time.Since(asked) > shortTTL*time.Second/2
		ctx, cancel := context.WithTimeout(s.Context(), shortTTL*time.Second)
		conn, err := p.DialTCP(ctx, addrPort(to))
		cancel()
		if err == nil {
			return conn
		}
		if !late {
			s.Fatalf("%s, which short.domain.com has just opened: %v", to, err)
		}
	}
}

// rejected checks that an answer has this code and no addresses.
func (s *stage) rejected(p *pod, server netip.Addr, name, code string) {
	s.Helper()
	if got, addresses, out := s.dig(p, server, name, "A"); got != code || len(addresses) > 0 {
		s.Fatalf("%s: want %s:\n%s", name, code, out)
	}
}

// command runs a program in a pod whose resolv.conf names this server.
func (s *stage) command(p *pod, server netip.Addr, name string, args ...string) (string, error) {
	s.Helper()
	return s.resolving(p, server, "timeout:30 attempts:1", name, args...)
}

// resolving is like command, with options for resolv.conf(5).
func (s *stage) resolving(p *pod, server netip.Addr, options, name string, args ...string) (string, error) {
	s.Helper()
	file := filepath.Join(s.TempDir(), "resolv.conf")
	s.Must(os.WriteFile(file, fmt.Appendf(nil, "nameserver %s\noptions %s\n", server, options), 0o644))
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	return p.Output(ctx, "unshare", append([]string{"--mount", "sh", "-c", `mount --bind "$1" /etc/resolv.conf && shift && exec "$@"`, "sh", file, name}, args...)...)
}

// resolver returns Go's resolver for use in a pod.
func resolver(p *pod, server netip.Addr) *net.Resolver {
	return &net.Resolver{PreferGo: true, Dial: func(ctx context.Context, network, _ string) (net.Conn, error) {
		to := netip.AddrPortFrom(server, 53)
		if strings.HasPrefix(network, "tcp") {
			return p.DialTCP(ctx, to)
		}
		return p.DialUDP(ctx, to)
	}}
}

// goLookUp looks up a name with Go's resolver.
func (s *stage) goLookUp(p *pod, server netip.Addr, name string) []netip.Addr {
	s.Helper()
	var got []netip.Addr
	s.Eventually("Go's resolver: "+name, func(ctx context.Context) (err error) {
		got, err = resolver(p, server).LookupNetIP(ctx, "ip", name)
		return err
	})
	for i := range got {
		got[i] = got[i].Unmap()
	}
	return got
}
