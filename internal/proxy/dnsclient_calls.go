package proxy

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"os"
	"path"
	"strings"
	"sync/atomic"

	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/internal/x/system"
	"github.com/varve-net/varve/internal/x/version"
)

// proxyCalls are the calls that the agent makes to the DNS proxy, or forwards to it.
var proxyCalls = []string{
	varvev1connect.DNSProxyServiceStatusProcedure,
	varvev1connect.DNSProxyServiceLoadProcedure,
	varvev1connect.DNSProxyServiceSeedProcedure,
	varvev1connect.DNSProxyServiceChangesProcedure,
	varvev1connect.DNSProxyServiceRepairProcedure,
	varvev1connect.FQDNServiceListNamesProcedure,
	varvev1connect.FQDNServiceReadQuestionsProcedure,
	varvev1connect.HTTPServiceReadRequestsProcedure,
}

// unknownCalls returns the names of the calls that the proxy at a unix socket does not know, and its process id. The
// id is 0 if the proxy runs in another PID namespace.
//
// It makes none of the calls. It sends OPTIONS, to which a proxy of any release answers "method not allowed" if it has
// the call, and "not found" if not.
func unknownCalls(ctx context.Context, proxySocket string) (unknown []string, pid int, err error) {
	var peer atomic.Int32
	transport := &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		c, err := new(net.Dialer).DialContext(ctx, "unix", proxySocket)
		if err != nil {
			return nil, err
		}
		if credentials, err := system.Peer(c.(*net.UnixConn)); err == nil {
			peer.Store(credentials.Pid)
		}
		return c, nil
	}}
	defer transport.CloseIdleConnections()
	for _, call := range proxyCalls {
		request, err := http.NewRequestWithContext(ctx, http.MethodOptions, "http://dns-proxy"+call, nil)
		if err != nil {
			return nil, 0, err
		}
		response, err := transport.RoundTrip(request)
		if err != nil {
			return nil, 0, err
		}
		response.Body.Close()
		if response.StatusCode == http.StatusNotFound {
			unknown = append(unknown, path.Base(call))
		}
	}
	return unknown, int(peer.Load()), nil
}

// proxyMismatch is a DNS proxy that does not know all calls of this agent, or is from a release before the last one.
type proxyMismatch struct {
	unknown []string // names of the calls; none: the version is too old
	pid     int      // of the proxy; 0: it runs in another PID namespace
	version string   // of the proxy; empty: it does not say
	// restartAgent says that the agent is the process to restart: it runs an old binary, or it starts the proxy.
	restartAgent bool
}

func (m *proxyMismatch) Error() string {
	proxy := "in another container"
	if m.pid != 0 {
		proxy = fmt.Sprint("process ", m.pid)
	}
	remedy := fmt.Sprintf("restart the DNS proxy (%s) with the binary of this agent; with systemd: systemctl restart varve-dns-proxy", proxy)
	if m.restartAgent {
		remedy = fmt.Sprintf("restart the agent (process %d)", os.Getpid())
	}
	which := "the DNS proxy"
	if m.version != "" {
		which += " of version " + m.version
	}
	if len(m.unknown) == 0 {
		return fmt.Sprintf("%s is from a release before %s, and may close addresses that are in use; %s", which, version.LastRelease(), remedy)
	}
	return fmt.Sprintf("%s does not know these calls of the agent: %s; %s", which, strings.Join(m.unknown, ", "), remedy)
}

// binaryReplaced reports whether another file has taken the place of this process's binary.
func binaryReplaced() bool {
	running, err := os.Stat("/proc/self/exe") // in doubt, it is the same
	if err != nil {
		return false
	}
	name, err := os.Executable()
	if err != nil {
		return false
	}
	installed, err := os.Stat(name)
	return err == nil && !os.SameFile(running, installed)
}
