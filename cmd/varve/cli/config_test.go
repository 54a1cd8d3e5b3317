package cli

import (
	"context"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/varve-net/varve/cluster/member"
	"github.com/varve-net/varve/cluster/mesh"
	"github.com/varve-net/varve/dataplane"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/kit/cli/exit"
	"github.com/varve-net/varve/internal/kit/node"
)

// runAgentWith returns the Config that the agent gets from a command line.
func runAgentWith(t *testing.T, args ...string) (node.Config, result) {
	t.Helper()
	var cfg node.Config
	defer func(run func(context.Context, node.Config) error) { runAgent = run }(runAgent)
	runAgent = func(_ context.Context, c node.Config) error {
		cfg = c
		return nil
	}
	got := varve(t, nil, "", append([]string{"agent"}, args...)...)
	return cfg, got
}

func writeConfig(t *testing.T, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "config.yaml")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func defaultAgentConfig() node.Config {
	return node.Config{
		StateDir: node.DefaultStateDir, Socket: "/run/varve/varve.sock", Group: "varve", ReaderGroup: "varve-reader", BPFRoot: node.DefaultBPFRoot,
		EnableIPv4: true, EnableIPv6: true, ClusterAddress: node.DefaultClusterAddress, Voters: 3, TunnelPort: node.DefaultTunnelPort,
		ArchiveInterval: 10 * time.Second, DriftInterval: 2 * time.Second, SnapshotThreshold: 32768, CheckpointEvents: 65536, HistoryMaxBytes: -1,
		DNSProxy: node.DNSProxyChild, IPv4Masquerade: true, IPv6Masquerade: true, FlowStoreMaxBytes: flows.DefaultMaxBytes, FlowStoreMaxAge: flows.DefaultMaxAge,
		Services: &dataplane.ServiceSpec{Sockets: true}, ClusterMeshStaleness: mesh.DefaultStaleness, NodeLabels: map[string]string{}, DirectRoutes: true,
		LBMode:             "snat",
		PolicyDenyResponse: "none",
		Timers:             member.Timers{ReportEvery: 2 * time.Second, SilentAfter: 10 * time.Second},
		Defaulted:          node.Defaulted{IPv4Masquerade: true, IPv6Masquerade: true, LeaveHostFirewall: true, ClusterAddress: true, EnableIPv4: true, EnableIPv6: true},
	}
}

func TestAgentConfig(t *testing.T) {
	file := writeConfig(t, `
state-dir: /from/file
mtu: 9000
node-ip: [192.0.2.1, "2001:db8::1"]
enable-ipv6: false
bpf-ct-max: 1000
`)
	for _, tt := range []struct {
		name string
		env  map[string]string
		args []string
		want func(*node.Config)
	}{
		{name: "defaults", want: func(*node.Config) {}},
		{
			name: "flags", args: []string{"--ipv4-range", "10.1.0.0/16", "--enable-ipv6=false", "--node-ip", "::ffff:192.0.2.9", "--log-format", "json", "--kube-apiserver", "--prometheus-serve-addr", "127.0.0.1:9962"},
			want: func(c *node.Config) {
				c.IPv4Range, c.EnableIPv6, c.Defaulted.EnableIPv6 = netip.MustParsePrefix("10.1.0.0/16"), false, false
				c.NodeAddresses = []netip.Addr{netip.MustParseAddr("192.0.2.9")}
				c.KubeAPIServer = true
				c.PrometheusServeAddr = "127.0.0.1:9962"
				c.Listeners = map[string]string{"prometheus-serve-addr": "127.0.0.1:9962"}
				c.DNSProxyArgs = []string{"--log-format=json"}
			},
		},
		{
			name: "of the DNS proxy", env: map[string]string{"VARVE_TOFQDNS_MIN_TTL": "60"},
			args: []string{"--dns-socket", "/dns.sock", "--tofqdns-dns-reject-response-code", "nameError", "--tofqdns-proxy-response-max-delay", "1s"},
			want: func(c *node.Config) {
				c.DNSSocket = "/dns.sock"
				c.DNSProxyArgs = []string{"--tofqdns-min-ttl=60", "--tofqdns-dns-reject-response-code=nameError", "--tofqdns-proxy-response-max-delay=1s"}
			},
		},
		{
			name: "a file that agent and proxy share", args: []string{"--config", writeConfig(t, "dns-log-max-bytes: 1048576\n")},
			want: func(c *node.Config) { c.DNSProxyArgs = []string{"--dns-log-max-bytes=1048576"} },
		},
		{
			name: "lifetimes", args: []string{"--bpf-ct-timeout-regular-tcp=6h", "--bpf-ct-timeout-regular-tcp-syn=20s", "--bpf-ct-timeout-regular-tcp-fin=3s", "--bpf-ct-timeout-regular-any=5s"},
			want: func(c *node.Config) {
				c.Lifetimes.TCP, c.Lifetimes.TCPSyn, c.Lifetimes.TCPFin, c.Lifetimes.Any = 21600, 20, 3, 5
			},
		},
		{
			name: "the longer lifetime wins", args: []string{"--bpf-ct-timeout-service-tcp=1m", "--bpf-ct-timeout-service-any=2m", "--bpf-ct-timeout-service-tcp-grace=5s"},
			want: func(c *node.Config) { c.Lifetimes.TCP, c.Lifetimes.Any = 86400, 120 },
		},
		{
			name: "map sizes", args: []string{"--bpf-ct-global-tcp-max", "1000", "--bpf-ct-global-any-max", "500", "--bpf-policy-map-max", "10", "--bpf-map-max", "classes=20,events=4096", "--bpf-fragments-map-max", "7"},
			want: func(c *node.Config) {
				c.ConntrackMax, c.PolicyMax, c.FragmentsMax = 1500, 10, 7
				c.MapMax = map[string]uint32{"classes": 20, "events": 4096}
			},
		},
		{
			name: "file", args: []string{"--config", file},
			want: func(c *node.Config) {
				c.StateDir, c.MTU, c.EnableIPv6, c.ConntrackMax = "/from/file", 9000, false, 1000
				c.Defaulted.EnableIPv6 = false
				c.NodeAddresses = []netip.Addr{netip.MustParseAddr("192.0.2.1"), netip.MustParseAddr("2001:db8::1")}
			},
		},
		{
			name: "flag before environment before file",
			env:  map[string]string{"VARVE_CONFIG": file, "VARVE_STATE_DIR": "/from/env", "VARVE_MTU": "1400", "VARVE_NODE_IP": "192.0.2.7", "VARVE_SOCKET": "/env.sock"},
			args: []string{"--mtu", "1300"},
			want: func(c *node.Config) {
				c.StateDir, c.MTU, c.EnableIPv6, c.ConntrackMax, c.Socket = "/from/env", 1300, false, 1000, "/env.sock"
				c.Defaulted.EnableIPv6 = false
				c.NodeAddresses = []netip.Addr{netip.MustParseAddr("192.0.2.7")}
			},
		},
		{
			name: "empty and unknown environment", env: map[string]string{"VARVE_STATE_DIR": "", "VARVE_SOMETHING": "x"},
			want: func(*node.Config) {},
		},
	} {
		t.Run(tt.name, func(t *testing.T) {
			for name, value := range tt.env {
				t.Setenv(name, value)
			}
			cfg, got := runAgentWith(t, tt.args...)
			if got.code != exit.Yes {
				t.Fatalf("got %+v", got)
			}
			if cfg.Logger == nil || cfg.Version == "" {
				t.Error("no logger or no version")
			}
			want := defaultAgentConfig()
			tt.want(&want)
			want.Defaulted.StateDir = want.StateDir == node.DefaultStateDir
			if diff := cmp.Diff(want, cfg, cmpopts.IgnoreFields(node.Config{}, "Features", "Logger", "Version", "GivenKeys", "SettingsChanged"),
				cmp.Comparer(func(x, y netip.Addr) bool { return x == y }), cmp.Comparer(func(x, y netip.Prefix) bool { return x == y })); diff != "" {
				t.Errorf("config (-want +got):\n%s", diff)
			}
		})
	}
}

// TestAgentConfigRefused checks that errors in settings name the place of the setting, and that nothing is
// started.
func TestAgentConfigRefused(t *testing.T) {
	for _, tt := range []struct {
		name string
		file string
		env  map[string]string
		args []string
		want string
	}{
		{name: "unknown key", file: "statedir: x", want: "config.yaml: statedir: unknown setting; the settings are state-dir"},
		{name: "near key", file: "State_Dir: x", want: `State_Dir: unknown setting; did you mean "state-dir"?`},
		{name: "nested key", file: "bpf: {root: x}", want: "bpf: unknown setting"},
		{name: "dotted key", file: "bpf.root: x", want: "bpf.root: unknown setting"},
		{name: "flag of the command line", file: "no-color: true", want: "no-color: unknown setting"},
		{name: "itself", file: "config: x", want: "config: cannot be set in the file itself"},
		{name: "type in file", file: "mtu: big", want: `config.yaml: mtu: "big" is not a whole number`},
		{name: "list for one", file: "mtu: [1, 2]", want: "mtu: is a list"},
		{name: "no value", file: "mtu:", want: "mtu: has no value"},
		{name: "no mapping", file: "just text", want: "config.yaml: "},
		{name: "no YAML", file: "a: [", want: "config.yaml: "},
		{name: "missing file", args: []string{"--config", "/nonexistent/x.yaml"}, want: "no such file"},
		{name: "environment", env: map[string]string{"VARVE_ENABLE_IPV4": "maybe"}, want: `VARVE_ENABLE_IPV4: "maybe" is not true or false`},
		{name: "range", args: []string{"--ipv4-range", "10.0.0.0"}, want: `ipv4-range: "10.0.0.0" is no range`},
		{name: "address", args: []string{"--node-ip", "host"}, want: `node-ip: "host" is no address`},
		{name: "size", args: []string{"--bpf-ct-max", "-1"}, want: "bpf-ct-max: -1"},
		{name: "code of a rejection", args: []string{"--tofqdns-dns-reject-response-code", "drop"}, want: `tofqdns-dns-reject-response-code: "drop" is not one of refused, nameError`},
		{name: "what is not bounded here", args: []string{"--tofqdns-max-deferred-connection-deletes", "10000"}, want: "open connections always stay open"},
		{name: "what would open an address to all", file: "tofqdns-pre-cache: /x.json", want: "tofqdns-pre-cache: "},
		{name: "no lifetime", args: []string{"--bpf-ct-timeout-regular-tcp=0"}, want: "bpf-ct-timeout-regular-tcp: 0s; give whole seconds"},
		{name: "part of a second", args: []string{"--bpf-ct-timeout-service-any=1500ms"}, want: "bpf-ct-timeout-service-any: 1.5s"},
		{name: "endless lifetime", args: []string{"--bpf-ct-timeout-regular-any=900000h"}, want: "bpf-ct-timeout-regular-any: 900000h"},
		{name: "map size", args: []string{"--bpf-map-max", "classes"}, want: `bpf-map-max: "classes"; give MAP=ENTRIES`},
		{name: "map of no size", args: []string{"--bpf-map-max", "classes=0"}, want: `bpf-map-max: "classes=0"; give MAP=ENTRIES`},
		{name: "conntrack twice", args: []string{"--bpf-ct-max", "5", "--bpf-ct-global-any-max", "5"}, want: "bpf-ct-max: cannot be combined"},
		{name: "level", args: []string{"--log-level", "loud"}, want: "debug, info, warn, error"},
		{name: "format", args: []string{"--log-format", "xml"}, want: "text, json"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			for name, value := range tt.env {
				t.Setenv(name, value)
			}
			args := tt.args
			if tt.file != "" {
				args = append(args, "--config", writeConfig(t, tt.file))
			}
			cfg, got := runAgentWith(t, args...)
			if got.code != exit.Usage || strings.Count(got.stderr, "\n") != 1 || !strings.Contains(got.stderr, tt.want) {
				t.Errorf("got %+v, want exit code %d and one line with %q", got, exit.Usage, tt.want)
			}
			if cfg.Logger != nil {
				t.Error("the agent was run")
			}
		})
	}
}
