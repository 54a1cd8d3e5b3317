package limits

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"path/filepath"
	"testing"
	"time"

	"github.com/varve-net/varve/internal/proxy"
	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testns"
)

// No traffic may let the agent or the proxy grow larger.
const maxTrafficMiB = 256

// trafficDrill is a real agent with its proxy, and a machine outside of the cluster.
type trafficDrill struct {
	drill
	outside     *testcluster.Machine
	proxy       *proxy.LinkClient
	proxyPID    int
	maxProxyMiB int
}

// newTrafficDrill calls prepare for the node before its agent starts.
func newTrafficDrill(t *testing.T, prepare ...func(*testcluster.Machine) error) trafficDrill {
	t.Helper()
	k := testcluster.NewKitOf(t, binary)
	k.Settings = testcluster.BusyMachine
	d := trafficDrill{drill: drill{Kit: k, m: k.AddMachine(node), maxMiB: maxTrafficMiB}, maxProxyMiB: maxTrafficMiB}
	d.outside = k.AddMachine("outside")
	for _, p := range prepare {
		k.Must(p(d.m))
	}
	k.Start(d.m, "--bpf-lb-sock=false", "--tofqdns-proxy-response-max-delay=10s") // the machine may be busy
	d.proxy = proxy.NewLinkClient(filepath.Join(d.m.Dir, "dns.sock"))
	t.Cleanup(d.proxy.Close)
	k.Eventually("the proxy runs", func(ctx context.Context) error {
		status, err := d.proxy.Status(ctx)
		d.proxyPID = status.PID
		return err
	})
	return d
}

// step is wantAccepted, and also checks the proxy's peak memory. It ends the test if the step fails.
func (d trafficDrill) step(name string, step func(context.Context) error) {
	d.Helper()
	d.ResetPeak(d.proxyPID)
	if err := d.bounded(name, step); err != nil {
		d.Fatalf("%s: %.600v", name, err)
	}
	mib := d.PeakMiB(d.proxyPID)
	d.Logf("%s: the proxy has %d MiB", name, mib)
	if mib > d.maxProxyMiB {
		d.Errorf("%s: the proxy has more than %d MiB", name, d.maxProxyMiB)
	}
}

// connectClient connects a container with the label app=client.
func (d trafficDrill) connectClient(name string) *testns.NS {
	d.Helper()
	ns, _ := d.ConnectByAPI(d.m, name, map[string]string{"app": "client"})
	return ns
}

// wantOveruse waits until the status says that a container has used up a quota.
func (d trafficDrill) wantOveruse(container, quota string) {
	d.Helper()
	d.Prints(d.m, "status --verbose", "default/"+container+" has used up its share of "+quota)
}

// dialUntilDone opens a connection over "udp" or "tcp", which closes when ctx ends.
func dialUntilDone(ctx context.Context, from *testns.NS, network string, to netip.AddrPort) (net.Conn, error) {
	dial := from.DialUDP
	if network == "tcp" {
		dial = from.DialTCP
	}
	c, err := dial(ctx, to)
	if err == nil {
		context.AfterFunc(ctx, func() { c.Close() })
	}
	return c, err
}

// tokenBucket is a limit with a burst and a rate, both in items.
type tokenBucket struct {
	burst, perSecond float64
	// send offers n new items, and returns how many were accepted.
	send func(ctx context.Context, n int) (int, error)
	// otherIsServed returns an error if another client suffers.
	otherIsServed func(context.Context) error
}

// tryBucket sends a full burst, and then many more items. Its bounds follow from the measured time, so a slow machine
// changes only the figures.
func (d trafficDrill) tryBucket(name string, b tokenBucket, more int) {
	d.Helper()
	burst, began := int(b.burst), time.Now()
	d.step(name+" at the limit", func(ctx context.Context) error {
		accepted, err := b.send(ctx, burst)
		return errors.Join(err, wantBetween("accepted", accepted, burst, burst))
	})
	d.step(name+" far above", func(ctx context.Context) error {
		floodBegan := time.Now()
		accepted, err := b.send(ctx, more)
		if err != nil {
			return err
		}
		// If one of the last items is refused, the bucket is empty. Then the flood has used all that the rate gave it.
		least := int(b.perSecond*time.Since(floodBegan).Seconds()) - 1
		last, err := b.send(ctx, burst/4)
		most := int(b.perSecond*time.Since(began).Seconds()) + 1
		d.Logf("%s: %d of %d more are accepted; the rate allows %d to %d", name, accepted+last, more+burst/4, least, most)
		return errors.Join(err, b.otherIsServed(ctx),
			wantBetween("accepted at the end", last, 0, burst/4-1), wantBetween("accepted after the burst", accepted+last, least, most))
	})
}

func wantBetween(what string, got, least, most int) error {
	if got < least || got > most {
		return fmt.Errorf("%s: %d, want %d to %d", what, got, least, most)
	}
	return nil
}
