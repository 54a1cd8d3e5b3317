package drill

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testdns"
	"github.com/varve-net/varve/internal/x/netns"
)

// edgeObjects and vip are those of testdata/services.yaml.
var (
	edgeObjects = []string{"l2/lan", "bgp-cluster/rack", "pool/lan"}
	vip         = netip.MustParseAddrPort("192.0.2.200:80")
)

// checkLeader waits until all nodes name the same leader and voters, and enforce the same log. Only a recovery may have
// begun an epoch.
func (w *westCluster) checkLeader() {
	w.Helper()
	w.Eventually("one leader and one log", func(ctx context.Context) error {
		var first *varvev1.StatusResponse
		leaders := map[string]bool{}
		for _, m := range append(slices.Clone(w.voters), w.worker) {
			s, err := m.Status(ctx)
			if err != nil {
				return err
			}
			if first == nil {
				first = s
			}
			sameState := bytes.Equal(s.Chain, first.Chain) && bytes.Equal(s.StateDigest, first.StateDigest)
			if s.AppliedRevision != first.Revision || !sameState || s.Epoch > 0 != w.recovered {
				return fmt.Errorf("%s enforces revision %d of epoch %d, chain %x; n1 has revision %d, chain %x",
					m.Name, s.AppliedRevision, s.Epoch, s.Chain, first.Revision, first.Chain)
			}
			c, err := m.ClusterStatus(ctx)
			if err != nil {
				return err
			}
			if c.Partial || int(c.Voters) != len(w.voters) || slices.ContainsFunc(c.Problems, isFault) {
				return fmt.Errorf("%s knows %d voters, and the problems %q", m.Name, c.Voters, c.Problems)
			}
			leaders[c.Leader] = true
		}
		if len(leaders) != 1 {
			return fmt.Errorf("the leaders are %v", leaders)
		}
		return nil
	})
}

// logs waits until the running agent of a machine has logged a text.
func (w *westCluster) logs(m *testcluster.Machine, text string) {
	w.Helper()
	w.Eventually(text+" at "+m.Name, func(context.Context) error {
		if !strings.Contains(m.Agent.Log(), text) {
			return errors.New("it is not in the agent's log")
		}
		return nil
	})
}

// votesAgain waits until a node that has started as a worker is a voter.
func (w *westCluster) votesAgain(m *testcluster.Machine) {
	w.Helper()
	w.logs(m, "votes=true")
	w.checkLeader()
}

// isFault leaves out that the other cluster has gone back, which a recovery rightly reports.
func isFault(problem string) bool { return !strings.Contains(problem, "restored from a backup") }

func (*westCluster) reaches(from *container, to netip.AddrPort) error {
	if err := from.ExchangeTCP(to, 2*time.Second); err != nil {
		return fmt.Errorf("%s to %s: %w", from.Name(), to, err)
	}
	return nil
}

func (*westCluster) dropped(from *container, to netip.AddrPort) error {
	if from.ExchangeTCP(to, 200*time.Millisecond) == nil {
		return fmt.Errorf("%s reaches %s", from.Name(), to)
	}
	return nil
}

// checkPackets waits until packets do what the objects in testdata say.
func (w *westCluster) checkPackets() {
	w.Helper()
	stranger := w.dropped
	if w.changed {
		stranger = w.reaches
	}
	outside := netip.AddrPortFrom(w.outside.Addr, 80)
	w.Eventually("the right packets", func(context.Context) error {
		_, lookup := testdns.Ask(w.client.NS, "udp", w.outside.Addr, "shop.example.")
		return errors.Join(
			lookup, w.reaches(w.client, outside), w.dropped(w.onWorker, outside), // only the client has looked up the name
			w.reaches(w.client, w.web.at(80)), w.dropped(w.client, w.web.at(81)), stranger(w.stranger, w.web.at(80)),
			w.reaches(w.onWorker, w.web.at(80)), w.reaches(w.inEast, w.web.at(80)),
			w.reaches(w.client, w.service), w.reaches(w.onWorker, w.service), w.reaches(&container{NS: w.outside.NS}, vip),
		)
	})
	list := w.Varve(w.n1, "service", "edge", "list")
	for _, name := range edgeObjects {
		if !strings.Contains(list, name) {
			w.Fatalf("%s is lost:\n%s", name, list)
		}
	}
	backends := regexp.MustCompile(`10\.8\.\d+\.\d+`).FindAllString(w.Varve(w.n1, "service", "get", "web"), -1)
	if len(slices.Compact(backends)) != 1 {
		w.Fatalf("the service has the backends %q, and only %s runs", backends, w.web.addr)
	}
}

// subscriber is `varve log follow` on the machine outside, with a certificate.
type subscriber struct {
	process         *netns.Process
	dir, credential string
}

func (w *westCluster) certify() {
	w.credential = filepath.Join(w.TempDir(), "auditor.pem")
	w.Varve(w.n1, "certificate", "create", "auditor", "--role", "reader", "-o", w.credential)
}

// subscribe begins a new copy.
func (w *westCluster) subscribe() {
	w.dir = filepath.Join(w.TempDir(), "copy")
	w.process = w.background(w.outside, "VARVE_CREDENTIAL="+w.credential, "log", "follow", "--server", w.n1.Addr.String(), w.dir)
}

func (w *westCluster) subscriberSays(pattern string) {
	w.Helper()
	w.Eventually("a subscriber that says "+pattern, func(context.Context) error {
		if out := w.process.Log(); !regexp.MustCompile(pattern).MatchString(out) {
			return errors.New(out)
		}
		return nil
	})
}

// subscriberLockedOut waits until the subscriber blames the CA, and starts it again with a new certificate.
func (w *westCluster) subscriberLockedOut() {
	w.Helper()
	w.subscriberSays("authority|CA")
	w.process.Stop()
	w.certify()
	w.process = w.background(w.outside, "VARVE_CREDENTIAL="+w.credential, "log", "follow", "--server", w.n1.Addr.String(), w.dir)
}

// checkSubscriber waits until the subscriber has a new note. If events that it has read are lost, it must first end
// and name the epoch, and a new copy must work.
func (w *westCluster) checkSubscriber(lost bool) {
	w.Helper()
	if lost {
		w.subscriberSays(`(?s)ends at revision \d+: .*epoch \d+`)
		<-w.process.Ended
		w.subscribe()
	}
	w.made++
	stream := fmt.Sprint("drill/", w.made)
	w.Varve(w.n1, "log", "append", "note", "--stream", stream, "--json", "{}")
	w.Eventually("the note at the subscriber", func(ctx context.Context) error {
		if out, _ := w.outside.Varve(ctx, "--log", w.dir, "log", "tail", "-n", "1", "--stream", "note"); !strings.Contains(out, stream) {
			return fmt.Errorf("it has %s\n%s", out, w.process.Log())
		}
		return nil
	})
}
