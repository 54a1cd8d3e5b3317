package docs

import (
	"context"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/miekg/dns"

	"github.com/varve-net/varve/internal/testkit/testdns"
	"github.com/varve-net/varve/internal/testkit/testns"
	"github.com/varve-net/varve/internal/x/netns"
)

var blockRE = regexp.MustCompile("(?ms)^```(\\w*)\n(.*?)^```$")

// firstCommands returns the commands of a page's first example, without prompts and comments. It writes the files
// that stand before it. With "PAGE#HEADING" it begins at that heading.
func (s *stage) firstCommands(page string) (commands []string) {
	s.Helper()
	name, heading, _ := strings.Cut(page, "#")
	_, text, _ := strings.Cut(read(s, name), "# "+heading)
	for _, block := range blockRE.FindAllStringSubmatch(text, -1) {
		lines := strings.Split(strings.TrimSpace(block[2]), "\n")
		if block[1] == "yaml" {
			s.write(lines)
			continue
		}
		for _, line := range lines {
			line, _, _ = strings.Cut(strings.TrimPrefix(line, "$ "), " #")
			commands = append(commands, strings.TrimSpace(line))
		}
		return commands
	}
	s.Fatalf("%s has no example", page)
	return nil
}

// succeeds runs a command, which must neither fail nor warn. It returns the output.
func (s *stage) succeeds(command string) string {
	s.Helper()
	if strings.HasPrefix(command, "varve agent") {
		s.Fatalf("%q would use the directories of this machine", command)
	}
	out := s.run(command + "; echo $?")
	if !strings.HasSuffix(out, "0\n") || strings.Contains(out, "varve: warning") {
		s.Fatalf("%s:\n%s", command, out)
	}
	return strings.TrimSpace(strings.TrimSuffix(out, "0\n"))
}

// runsOn starts a command that does not end by itself, and waits until it prints a text.
func (s *stage) runsOn(command, text string) {
	s.Helper()
	p, err := netns.Start(s.node, s.binary, append(strings.Fields(command)[1:], "--socket", s.socket())...)
	s.Must(err)
	defer p.Kill()
	s.Eventually(command+" prints "+text, func(context.Context) error {
		if !strings.Contains(p.Log(), text) {
			return fmt.Errorf("it prints %q", p.Log())
		}
		return nil
	})
}

// container connects a container with the label app=NAME.
func (s *stage) container(name string) *testns.NS {
	s.Helper()
	ns := s.NewNS(name)
	s.succeeds(fmt.Sprintf("varve endpoint add %s --netns %s --labels app=%[1]s", name, ns.Path()))
	return ns
}

// agentFlags returns the flags of a command that starts an agent.
func agentFlags(t *testing.T, command string) []string {
	t.Helper()
	flags, ok := strings.CutPrefix(command, "varve agent ")
	if !ok {
		t.Fatalf("%q starts no agent", command)
	}
	return strings.Fields(flags)
}

// TestFirstExamples pastes the first example of each page about one machine. To be cheap, one agent has the flags
// of all pages. Paths of the machine are replaced by temporary ones.
func TestFirstExamples(t *testing.T) {
	t.Parallel()
	cgroup, err := testns.NewCgroup()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cgroup.Close() })
	cniBin, cniConf, archive := t.TempDir(), t.TempDir(), t.TempDir()
	c := newClusterStage(t)
	m := c.AddMachine("n1")
	s := &stage{
		Test: patient(t), dir: m.Dir, binary: c.Binary, node: m.NS, env: []string{"VARVE_CNI_BIN_DIR=" + cniBin, "VARVE_CNI_CONF_DIR=" + cniConf},
	}
	acceleration := s.firstCommands("networking/sockmap.md")
	c.Start(m, slices.Concat(
		agentFlags(t, acceleration[0]),
		agentFlags(t, s.firstCommands("operations/monitoring.md")[0]),
		agentFlags(t, s.firstCommands("networking/cni.md")[0]),
		agentFlags(t, strings.Replace(s.firstCommands("log/archive.md")[1], "/mnt/share/prod", archive, 1)),
		[]string{"--cni-bin-dir", cniBin, "--cni-conf-dir", cniConf, "--cgroup-root", cgroup.Path(), "--node-labels", "role=edge"},
	)...)
	for _, name := range []string{"web", "db", "api"} {
		s.container(name)
	}
	s.namesOpenAddresses()
	for _, page := range []string{
		"policy/network-policy.md", "policy/http.md", "load-balancing/services.md", "log/snapshots.md", "policy/host-firewall.md",
	} {
		for _, command := range s.firstCommands(page) {
			s.succeeds(command)
		}
	}
	for _, command := range acceleration[1:] {
		s.succeeds(command)
	}
	for _, command := range s.firstCommands("start/requirements.md") {
		s.run(command) // the exit code may be 1, for faults of this machine
	}
	s.checksAreListed()
	s.succeeds("curl -sf --noproxy '*' 127.0.0.1:9962/metrics | grep varve_health")
	s.runsOn(s.firstCommands("operations/web-ui.md")[0], "http://127.0.0.1:")
	s.adopts()
	s.Eventually("the CNI configuration and the archive are written", func(context.Context) error {
		if written, _ := os.ReadDir(archive); len(written) == 0 {
			return fmt.Errorf("%s is empty", archive)
		}
		_, err := os.Stat(filepath.Join(cniConf, "05-varve.conflist"))
		return err
	})
}

// namesOpenAddresses plays dns.md on a machine without Kubernetes, whose DNS server is outside of the cluster.
func (s *stage) namesOpenAddresses() {
	shipping, outside := s.container("shipping"), s.behindVeth("outside", "198.51.100")
	server := netip.MustParseAddrPort("198.51.100.2:443")
	stop, err := testdns.Serve(outside, server.Addr(), testdns.HasAddress(server.Addr()))
	s.Must(err)
	defer stop()
	echo, err := outside.EchoTCP(server)
	s.Must(err)
	defer func() { _ = echo.Close() }()
	for _, command := range s.firstCommands("policy/dns.md") {
		s.succeeds(command)
	}
	for name, want := range map[string]int{"api.carriers.example.": dns.RcodeSuccess, "other.example.": dns.RcodeRefused} {
		s.Eventually("an answer for "+name, func(context.Context) error {
			answer, err := testdns.Ask(shipping, "udp", server.Addr(), name)
			if err == nil && answer.Rcode != want {
				err = fmt.Errorf("it is %s", answer)
			}
			return err
		})
	}
	s.Eventually("the name opens its address", func(context.Context) error { return shipping.ExchangeTCP(server, limit/6) })
}

// behindVeth makes a namespace with the address NETWORK.2, whose gateway is the node.
func (s *stage) behindVeth(name, network string) *testns.NS {
	s.Helper()
	ns := s.NewNS(name)
	s.succeeds(fmt.Sprintf(`ip link add %[1]s type veth peer eth0 netns %[2]s && ip address add %[3]s.1/24 dev %[1]s && ip link set %[1]s up &&
		nsenter --net=%[2]s sh -c 'ip address add %[3]s.2/24 dev eth0 && ip link set eth0 up && ip route add default via %[3]s.1'`,
		name, ns.Path(), network))
	return ns
}

// adopts plays chaining.md, with a namespace in the place of Docker's container.
func (s *stage) adopts() {
	s.succeeds("varve endpoint delete db")
	db := s.behindVeth("docker", "172.17.0")
	for _, command := range s.firstCommands("networking/cni-chaining.md") {
		if strings.HasPrefix(command, "varve monitor") {
			continue // it runs until the reader ends it
		}
		s.succeeds(strings.Replace(command, "/proc/$(docker inspect -f '{{.State.Pid}}' db)/ns/net", db.Path(), 1))
	}
}

// TestFirstExampleOfClusters connects two clusters as clustermesh.md says.
func TestFirstExampleOfClusters(t *testing.T) {
	t.Parallel()
	c := newClusterStage(t)
	var stages []*stage
	for i, command := range (&stage{Test: patient(t)}).firstCommands("networking/clustermesh.md") {
		m := c.start(fmt.Sprint("n", i+1), append(agentFlags(t, command), "--bpf-lb-sock=false")...)
		stages = append(stages, &stage{Test: patient(t), dir: m.Dir, binary: c.Binary, node: m.NS})
	}
	west, east := stages[0], stages[1]
	if out := east.succeeds(west.succeeds("varve clustermesh invite")); !strings.Contains(out, "there, this cluster is called east") {
		t.Errorf("connect prints %q", out)
	}
	east.Eventually("west is well", func(context.Context) error {
		if out := east.run("varve clustermesh status"); !strings.Contains(normal(out), "west well") {
			return fmt.Errorf("the status is %s", out)
		}
		return nil
	})
}
