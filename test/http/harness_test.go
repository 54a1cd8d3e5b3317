// Package http sends the traffic of real clients and servers through the real binary's HTTP proxy, and checks the
// promises in docs/policy/http.md.
package http

import (
	"context"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/testkit/testbin"
	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testns"
	"github.com/varve-net/varve/internal/testkit/testwait"
)

// limit is how long to wait for something that must happen, on a busy machine.
const limit = 3 * time.Minute

var binary string

func TestMain(m *testing.M) { os.Exit(testbin.Main(m, &binary)) }

// Ports of the server. testdata/policy.yaml has their rules.
const (
	portAny       = 8080 // nginx; the rule allows every request
	portPaths     = 8081 // nginx; the rules look at the path
	portSquid     = 8082
	portGRPC      = 8083
	portGRPCNginx = 8084 // nginx in front of the gRPC server
	portH2Nginx   = 8085
	portH2Go      = 8086
	// direct is added to portH2Nginx and portH2Go to reach the same server without the proxy.
	direct = 1000
)

// stage has a node with two containers.
type stage struct {
	node           *testcluster.Machine
	client, server *testns.NS
	addr           netip.Addr // of the server
	dir            string     // files of the servers; nginx serves its folder "www"
}

func TestRealPrograms(t *testing.T) {
	s := newStage(t)
	for name, test := range map[string]func(*testing.T){
		"paths": s.testPaths, "curl": s.testCurl, "squid": s.testSquid, "git": s.testGit, "grpc": s.testGRPC,
		"h2spec with nginx": func(t *testing.T) { s.testH2spec(t, portH2Nginx) },
		"h2spec with Go":    func(t *testing.T) { s.serveGo(t); s.testH2spec(t, portH2Go) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t)
		})
	}
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func newStage(t *testing.T) *stage {
	s := &stage{dir: t.TempDir()}
	k := testcluster.NewKitOf(t, binary)
	k.Patience = limit
	s.node = k.AddMachine("node")
	k.Start(s.node, "--bpf-lb-sock=false")
	s.client, _ = k.ConnectByAPI(s.node, "client", map[string]string{"app": "client"})
	s.server, s.addr = k.ConnectByAPI(s.node, "server", map[string]string{"app": "server"})
	k.IP(s.client, "link set lo up")
	k.IP(s.server, "link set lo up")
	manifest, err := os.ReadFile("testdata/policy.yaml")
	check(t, err)
	_, err = s.node.Client.Policies.Apply(t.Context(), connect.NewRequest(&varvev1.ApplyPolicyRequest{Manifest: string(manifest)}))
	check(t, err)
	k.Ready(s.node)

	s.write(t, "www/index.html", "hello")
	s.start(t, portAny, "nginx", "-e", "stderr", "-p", s.dir, "-c", s.configure(t, "nginx.conf"))
	testwait.Within(t, limit, "the proxy answers", func(ctx context.Context) error {
		_, err := s.client.Output(ctx, "curl", "-q", "-fsS", "--noproxy", "*", "--max-time", "5", s.url(portAny, "/"))
		return err
	})
	return s
}

// write writes a file into the servers' folder, and returns its path.
func (s *stage) write(t *testing.T, name, content string) string {
	t.Helper()
	path := filepath.Join(s.dir, name)
	check(t, os.MkdirAll(filepath.Dir(path), 0o755))
	check(t, os.WriteFile(path, []byte(content), 0o644))
	return path
}

// configure copies a file of testdata into the servers' folder, with that folder in the place of $DIR.
func (s *stage) configure(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join("testdata", name))
	check(t, err)
	return s.write(t, name, strings.ReplaceAll(string(text), "$DIR", s.dir))
}

// start runs a program in the server's container until the test ends, and waits until it listens on a port.
func (s *stage) start(t *testing.T, port uint16, name string, args ...string) {
	t.Helper()
	if _, err := exec.LookPath(name); err != nil {
		name = "/usr/sbin/" + name
	}
	p, err := testbin.Start(s.server, name, args...)
	if err != nil {
		t.Fatalf("%v; run hack/deps.sh http", err)
	}
	t.Cleanup(func() {
		p.Stop()
		if t.Failed() {
			t.Logf("%s:\n%s", name, p.Log())
		}
	})
	testwait.Within(t, limit, name+" listens", func(ctx context.Context) error {
		select {
		case <-p.Ended:
			t.Fatalf("%s has ended", name)
		default:
		}
		c, err := s.server.DialTCP(ctx, netip.AddrPortFrom(netip.MustParseAddr("127.0.0.1"), port))
		if err != nil {
			return err
		}
		return c.Close()
	})
}

// run runs a program in the client's container, without the machine's settings, and returns its output.
func (s *stage) run(t *testing.T, command ...string) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), limit)
	defer cancel()
	out, err := s.client.Output(ctx, "env",
		append([]string{"-i", "PATH=" + os.Getenv("PATH"), "HOME=" + s.dir, "GIT_CONFIG_NOSYSTEM=1"}, command...)...)
	check(t, err)
	return out
}

func (s *stage) url(port uint16, path string) string {
	return fmt.Sprintf("http://%s:%d%s", s.addr, port, path)
}
