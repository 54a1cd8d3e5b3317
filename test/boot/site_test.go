package boot

import (
	"context"
	"flag"
	"fmt"
	"io"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect"
	"golang.org/x/sys/unix"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testns"
	"github.com/varve-net/varve/internal/testkit/testwait"
	"github.com/varve-net/varve/log/eventpb"
)

var patience = flag.Duration("patience", testwait.Patience, "how long a step may take")

// settings give a small cluster snapshots, checkpoints, and segments of 256 KiB. Without services, fewer programs are loaded.
const settings = testcluster.BusyMachine + `kube-proxy-replacement: false
bpf-ct-max: 16384
snapshot-threshold: 32
checkpoint-events: 32
history-max-bytes: 4194304
`

// site is the cluster of one role.
type site struct {
	role
	binary, dir string

	cluster  *testcluster.Cluster // nil while the site is closed
	nodes    []*testcluster.Machine
	founder  *testcluster.Machine
	node     *testcluster.Machine // the one that boots
	stranger *testcluster.Machine // has no agent
	pods     int                  // how many were made
	disks    []string
	servers  []io.Closer // on node
}

// open makes a cluster that has a policy for its nodes, and some history.
func (s *site) open(t *testing.T) {
	dir, err := os.MkdirTemp(s.dir, "")
	must(t, err)
	s.cluster, err = testcluster.New(s.binary, dir, "boot")
	must(t, err)
	s.cluster.Settings = settings
	for i := range s.voters + s.workers {
		s.addNode(t, i)
	}
	s.stranger, err = s.cluster.Add("stranger")
	must(t, err)
	s.await(t, "the votes", s.checkVotes)
	for range 10 {
		must(t, appendNote(t.Context(), s.founder, 32<<10))
	}
	s.awaitFile(t, file{kind: "log/history/N.checkpoint"})
	if s.role != worker {
		s.awaitFile(t, file{kind: "log/snapshots/N/meta.json.sha256"})
	}
	s.allowPorts(t, allowedPort)
	must(t, s.appendAtNode(t.Context()))
	s.await(t, "the status", func(ctx context.Context) error { return s.checkStatus(ctx) })
}

func (s *site) addNode(t *testing.T, i int) {
	m, err := s.cluster.Add(fmt.Sprint("n", i+1))
	must(t, err)
	must(t, mountDisk(m.State()))
	s.disks, s.nodes = append(s.disks, m.State()), append(s.nodes, m)
	var args []string
	if i == 0 {
		s.founder = m
	} else {
		command, err := s.founder.Varve(t.Context(), "token", "create", fmt.Sprint("--voter=", i < s.voters))
		must(t, err)
		args = strings.Fields(command)[2:]
	}
	if i == s.subject {
		s.node = m
	} else {
		args = append(args, "--dns-proxy=off")
	}
	must(t, m.Start(args...))
	ctx, cancel := context.WithTimeout(t.Context(), testwait.Patience)
	defer cancel()
	_, err = m.Ready(ctx)
	must(t, err)
}

func (s *site) close(t *testing.T) {
	if s.cluster == nil {
		return
	}
	if t.Failed() && s.node != nil && s.node.Agent != nil {
		t.Logf("the agent of %s:\n%s", s.node.Name, s.node.Agent.Log())
	}
	s.closeServers()
	must(t, s.cluster.Close())
	for _, dir := range s.disks {
		must(t, unix.Unmount(dir, unix.MNT_DETACH))
	}
	*s = site{role: s.role, binary: s.binary, dir: s.dir}
}

func (s *site) closeServers() {
	for _, server := range s.servers {
		server.Close()
	}
	s.servers = nil
}

// powerOff leaves the node with an empty kernel. Its agent stops in order, so the file heads knows the last revision.
func (s *site) powerOff(t *testing.T) {
	s.node.Agent.Stop()
	s.closeServers()
	must(t, s.node.Reboot())
	for _, port := range []uint16{allowedPort, deniedPort} {
		server, err := s.node.NS.EchoTCP(netip.AddrPortFrom(s.node.Addr, port))
		must(t, err)
		s.servers = append(s.servers, server)
	}
	must(t, s.dial(deniedPort, *patience)) // nothing of the policy is left
}

// allowPorts replaces the policy for nodes. It allows allowedPort and one more.
func (s *site) allowPorts(t *testing.T, port uint16) {
	path := filepath.Join(s.dir, "policy.yaml")
	must(t, os.WriteFile(path, fmt.Appendf(nil, `{apiVersion: cilium.io/v2, kind: CiliumClusterwideNetworkPolicy, metadata: {name: nodes},
  spec: {nodeSelector: {}, ingress: [{fromEntities: [cluster]},
    {fromEntities: [all], toPorts: [{ports: [{port: "%d", protocol: TCP}, {port: "%d", protocol: TCP}]}]}]}}`, allowedPort, port), 0o600))
	_, err := s.founder.Change(t.Context(), "policy", "apply", "-f", path)
	must(t, err)
}

// appendAtNode lets the node append. A worker may only append events of its own, such as those of an endpoint.
func (s *site) appendAtNode(ctx context.Context) error {
	if s.role != worker {
		return appendNote(ctx, s.node, 1)
	}
	pod, err := testns.New("pod")
	if err != nil {
		return err
	}
	defer pod.Close()
	s.pods++
	name := fmt.Sprint("pod", s.pods)
	labels := map[string]string{"app": name} // only the log can give a new identity
	_, err = s.node.Client.Endpoints.Add(ctx, connect.NewRequest(&varvev1.AddEndpointRequest{Name: name, Netns: pod.Path(), Labels: labels}))
	if err != nil {
		return err
	}
	_, err = s.node.Varve(ctx, "endpoint", "delete", name)
	return err
}

func appendNote(ctx context.Context, m *testcluster.Machine, bytes int) error {
	note := &eventpb.Note{Stream: "drill", Json: `"` + strings.Repeat("x", bytes) + `"`}
	events := []*eventpb.Event{{Payload: &eventpb.Event_Note{Note: note}}}
	_, err := m.Client.Log.Append(ctx, connect.NewRequest(&varvev1.AppendRequest{Events: events}))
	return err
}

// await waits until try returns nil. It fails at once if the node's agent has ended.
func (s *site) await(t *testing.T, what string, try func(context.Context) error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), *patience)
	defer cancel()
	err := testwait.PollEvery(ctx, 100*time.Millisecond, func(ctx context.Context) error {
		select {
		case <-s.node.Agent.Ended:
			t.Fatalf("%s: the agent has ended", what)
		default:
		}
		return try(ctx)
	})
	if err != nil {
		t.Fatalf("%s: %v", what, err)
	}
}
