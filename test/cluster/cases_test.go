package cluster

import (
	"bufio"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"net/netip"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"connectrpc.com/connect"
	"golang.org/x/sys/unix"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testns"
)

// every chooses the cases for TestCasesOverThreeNodes: 1 means all, which takes minutes, and 10 every tenth.
var every = flag.Int("every", 12, "run every n-th policy case with packets between nodes")

// policyCase has the parts of a case of package policytest that are about pods.
type policyCase struct {
	ID         string
	Namespaces map[string]map[string]string
	Pods       []struct {
		NS, Name, SA string
		Labels       map[string]string
		IP           netip.Addr
		Ports        []struct {
			Name, Proto string
			Port        uint32
		}
	}
	Policies []json.RawMessage
	Probes   []struct {
		Port  uint16
		Proto string
	}
	Truth       [][]string
	TruthCilium [][]string `json:"truth_cilium"`
	Error       string
}

// These are the cases that all engines must pass. Their pods are in three address ranges, so here each range
// belongs to one node, and real packets show the verdicts.
func TestCasesOverThreeNodes(t *testing.T) {
	t.Parallel()
	w := newTestCluster(t)
	nodes := map[netip.Prefix]*testcluster.Machine{}
	for i := range 3 {
		v4, v6 := fmt.Sprintf("10.244.%d.0/24", i), fmt.Sprintf("fd00:10:244:%d::/64", i)
		args := []string{"--ipv4-range", v4, "--ipv6-range", v6}
		if i > 0 {
			args = append(w.invitation(), args...)
		}
		m := w.machine(fmt.Sprint("n", i+1))
		w.Start(m, args...)
		nodes[netip.MustParsePrefix(v4)], nodes[netip.MustParsePrefix(v6)] = m, m
	}
	w.equal()
	judged, questions := 0, 0
	for _, file := range []string{"networkpolicy", "ciliumnetworkpolicy"} {
		for i, c := range readCases(t, "../../policy/policytest/testdata/"+file+".jsonl.gz") {
			if i%*every == 0 && c.Error == "" {
				questions += w.judge(c, nodes)
				judged++
			}
		}
	}
	if t.Logf("%d cases, %d connections", judged, questions); judged == 0 || questions == 0 {
		t.Error("nothing was judged")
	}
}

func readCases(t *testing.T, name string) (all []policyCase) {
	t.Helper()
	f, err := os.Open(name)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	r, err := gzip.NewReader(f)
	if err != nil {
		t.Fatal(err)
	}
	lines := bufio.NewScanner(r)
	lines.Buffer(nil, 1<<20)
	for lines.Scan() {
		var c policyCase
		if err := json.Unmarshal(lines.Bytes(), &c); err != nil {
			t.Fatal(err)
		}
		all = append(all, c)
	}
	if err := lines.Err(); err != nil {
		t.Fatal(err)
	}
	return all
}

// judge prepares a case, sends packets for each of its questions, and cleans up.
func (w *testCluster) judge(c policyCase, nodes map[netip.Prefix]*testcluster.Machine) (questions int) {
	w.Helper()
	ctx, founder := w.Context(), w.nodes[0].Client
	must := func(err error) {
		w.Helper()
		if err != nil {
			w.Fatalf("%s: %v", c.ID, err)
		}
	}
	for name, labels := range c.Namespaces {
		_, err := founder.Namespaces.Apply(ctx, connect.NewRequest(&varvev1.ApplyNamespaceRequest{Name: name, Labels: labels}))
		must(err)
	}
	var applied []*varvev1.AppliedPolicy
	for _, p := range c.Policies {
		r, err := founder.Policies.Apply(ctx, connect.NewRequest(&varvev1.ApplyPolicyRequest{Manifest: string(p)}))
		must(err)
		applied = append(applied, r.Msg.Policies...)
	}
	pods := make([]*testns.NS, len(c.Pods))
	for i, p := range c.Pods {
		var at *testcluster.Machine
		for r, m := range nodes {
			if r.Contains(p.IP) {
				at = m
			}
		}
		ns, err := testns.New(fmt.Sprint("t-pod", i))
		must(err)
		pods[i] = ns
		add := &varvev1.AddEndpointRequest{Namespace: p.NS, Name: p.Name, Labels: p.Labels, ServiceAccount: p.SA, Netns: ns.Path(), Addresses: []string{p.IP.String()}}
		for _, n := range p.Ports {
			if n.Name != "" {
				add.NamedPorts = append(add.NamedPorts, &varvev1.NamedPort{Name: n.Name, Protocol: n.Proto, Port: n.Port})
			}
		}
		_, err = at.Client.Endpoints.Add(ctx, connect.NewRequest(add))
		must(err)
		defer func() {
			_, err := at.Client.Endpoints.Delete(ctx, connect.NewRequest(&varvev1.DeleteEndpointRequest{Namespace: p.NS, Name: p.Name}))
			must(errors.Join(err, ns.Close()))
		}()
		for _, q := range c.Probes {
			if q.Proto == "UDP" {
				echo, err := ns.EchoUDP(netip.AddrPortFrom(p.IP, q.Port))
				must(err)
				defer echo.Close()
			}
		}
	}
	w.equal()

	truth := c.Truth
	if len(c.TruthCilium) > 0 {
		truth = c.TruthCilium
	}
	var asked sync.WaitGroup
	defer asked.Wait()
	for i, q := range c.Probes {
		for from, p := range c.Pods {
			for to, peer := range c.Pods {
				want := truth[i][from][to]
				if q.Proto != "TCP" && q.Proto != "UDP" || want == '.' {
					continue
				}
				questions++
				asked.Go(func() {
					if err := connects(ctx, pods[from], strings.ToLower(q.Proto), netip.AddrPortFrom(peer.IP, q.Port), want == '3'); err != nil {
						w.Errorf("%s: %s/%s to %s/%s, port %d of %s: %v", c.ID, p.NS, p.Name, peer.NS, peer.Name, q.Port, q.Proto, err)
					}
				})
			}
		}
	}
	asked.Wait()
	for _, p := range applied {
		_, err := founder.Policies.Delete(ctx, connect.NewRequest(&varvev1.DeletePolicyRequest{Ref: p.Ref}))
		must(err)
	}
	return questions
}

// connects fails if packets arrive but should not, or the opposite. No server listens on the TCP ports, so a
// refused connection, or one that the HTTP proxy closes, means that the packets arrived.
func connects(ctx context.Context, from *testns.NS, network string, to netip.AddrPort, want bool) (err error) {
	timeout := silence
	if want {
		timeout = 10 * time.Second
	}
	if network == "udp" {
		err = from.ExchangeUDP(to, timeout)
	} else {
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		_, err = from.DialTCP(ctx, to)
		if errors.Is(err, unix.ECONNREFUSED) || errors.Is(err, unix.ECONNRESET) {
			err = nil
		}
	}
	if want {
		return err
	}
	if err == nil {
		return errors.New("packets come through")
	}
	return nil
}
