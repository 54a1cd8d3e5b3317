package blame

import (
	"cmp"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/netip"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"connectrpc.com/connect"
	"github.com/miekg/dns"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testseed"
)

var (
	rounds     = flag.Int("rounds", 200, "how many faults TestClientsAndOutagesAgree stages")
	drillKinds = flag.String("kinds", "", "a regular expression that chooses the kinds of faults of TestClientsAndOutagesAgree")
)

// roundsInAWave is how many faults are staged at the same time.
const roundsInAWave = 6

// Clients count their own failed requests, while their applications break in each of outageKinds. `audit outages` must not say
// that all is well while one fails, must list no client that has not failed, and must have one entry for each fault. That
// entry must stay open if the client gives up, and stay in the list, closed, after the repair.
func TestClientsAndOutagesAgree(t *testing.T) {
	chosen, err := regexp.Compile(*drillKinds)
	kinds := slices.DeleteFunc(slices.Clone(outageKinds), func(k outageKind) bool { return err != nil || !chosen.MatchString(k.name) })
	if len(kinds) == 0 {
		t.Fatalf("-kinds %q matches no kind: %v", *drillKinds, err)
	}
	d := newDrill(t)
	first := 0
	for i, kinds := range planWaves(rand.New(rand.NewPCG(d.seed, 0)), kinds, *rounds) {
		t.Run(fmt.Sprint("wave", i), func(t *testing.T) { d.runWave(t, first, kinds) })
		first += len(kinds)
	}
	t.Log(d.summary())
}

// planWaves uses all kinds equally often. A wave has at most one that cuts the nodes apart.
func planWaves(r *rand.Rand, kinds []outageKind, count int) (waves [][]outageKind) {
	var all []outageKind
	for len(all) < count {
		r.Shuffle(len(kinds), func(i, j int) { kinds[i], kinds[j] = kinds[j], kinds[i] })
		all = append(all, kinds...)
	}
	for _, kind := range all[:count] {
		i := slices.IndexFunc(waves, func(wave []outageKind) bool {
			cutsTwice := kind.cutsNodes && slices.ContainsFunc(wave, func(k outageKind) bool { return k.cutsNodes })
			return len(wave) < roundsInAWave && !cutsTwice
		})
		if i < 0 {
			i, waves = len(waves), append(waves, nil)
		}
		waves[i] = append(waves[i], kind)
	}
	return waves
}

// drill is a cluster of two nodes with a DNS server, and a machine outside it. The pods of n1 use socket LB, and those of n2 DNAT.
type drill struct {
	*sharedCluster
	seed    uint64
	cgroups map[*testcluster.Machine]*os.File
	names   sync.Map // what the DNS server knows: the netip.Addr of each name, which ends with a dot
	scenes  int      // how many there were

	mu     sync.Mutex
	scores map[string]*kindScore
}

type kindScore struct {
	rounds, listed int
	rightAfter     []time.Duration
}

func newDrill(t *testing.T) *drill {
	d := &drill{seed: testseed.Get(t), cgroups: map[*testcluster.Machine]*os.File{}, scores: map[string]*kindScore{}}
	cgroup1, cgroup2 := testcluster.Test{TB: t}.NewCgroup().Path(), testcluster.Test{TB: t}.NewCgroup().Path()
	d.sharedCluster = &sharedCluster{Kit: testcluster.NewKitOf(t, binary)}
	d.Settings = testcluster.BusyMachine + "tofqdns-proxy-response-max-delay: 5s\n"
	d.n1, d.n2, d.outside = d.AddMachine("n1"), d.AddMachine("n2"), d.AddMachine("outside")
	d.Start(d.n1, "--cgroup-root", cgroup1)
	d.Start(d.n2, append(d.Invitation(d.n1), "--cgroup-root", cgroup2, "--bpf-lb-sock-hostns-only")...)
	for node, path := range map[*testcluster.Machine]string{d.n1: cgroup1, d.n2: cgroup2} {
		folder, err := os.Open(path)
		d.Must(err)
		t.Cleanup(func() { d.Must(folder.Close()) })
		d.cgroups[node] = folder
	}
	d.startDNS()
	return d
}

func (d *drill) startDNS() {
	ns := d.NewNS("coredns")
	labels := map[string]string{"k8s-app": "kube-dns"}
	request := &varvev1.AddEndpointRequest{Namespace: "kube-system", Name: "coredns", Labels: labels, Netns: ns.Path()}
	_, err := d.n1.Client.Endpoints.Add(d.Context(), connect.NewRequest(request))
	d.Must(err)
	d.ServeDNS(ns, netip.IPv4Unspecified(), func(to dns.ResponseWriter, q *dns.Msg) {
		response := new(dns.Msg).SetRcode(q, dns.RcodeNameError)
		if addr, ok := d.names.Load(q.Question[0].Name); ok {
			header := dns.RR_Header{Name: q.Question[0].Name, Rrtype: dns.TypeA, Class: dns.ClassINET, Ttl: 30}
			response.Rcode, response.Answer = dns.RcodeSuccess, []dns.RR{&dns.A{Hdr: header, A: addr.(netip.Addr).AsSlice()}}
		}
		_ = to.WriteMsg(response) // the client counts a failure
	})
	d.Apply(d.n1, services, `{apiVersion: v1, kind: Service, metadata: {name: kube-dns, namespace: kube-system},
  spec: {clusterIP: `+clusterDNSIP+`, selector: {k8s-app: kube-dns}, ports: [{port: 53, protocol: UDP}]}}`)
}

// score counts a round. rightAfter is 0 if the list did not have the right cause in time.
func (d *drill) score(kind string, isListed bool, rightAfter time.Duration) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, row := range []string{kind, "all"} {
		s := cmp.Or(d.scores[row], new(kindScore))
		d.scores[row] = s
		s.rounds++
		if isListed {
			s.listed++
		}
		if rightAfter > 0 {
			s.rightAfter = append(s.rightAfter, rightAfter)
		}
	}
}

func (d *drill) summary() string {
	var b strings.Builder
	fmt.Fprintf(&b, "the right cause within %s (the aim is 95%%):\n", listedWithin)
	for _, kind := range slices.Sorted(maps.Keys(d.scores)) {
		s := d.scores[kind]
		right := len(s.rightAfter)
		fmt.Fprintf(&b, "%-24s %3d rounds, %3d listed, %3d right (%3d%%)", kind, s.rounds, s.listed, right, 100*right/s.rounds)
		if right > 0 {
			slices.Sort(s.rightAfter)
			fmt.Fprintf(&b, ", after %s (median)", s.rightAfter[right/2].Round(time.Second))
		}
		b.WriteString("\n")
	}
	return b.String()
}
