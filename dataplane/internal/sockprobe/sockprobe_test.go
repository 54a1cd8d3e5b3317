package sockprobe

import (
	"errors"
	"os"
	"strings"
	"testing"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/internal/testkit/testleak"
	"github.com/varve-net/varve/internal/testkit/testns"
)

func TestMain(m *testing.M) { os.Exit(testleak.Tests{M: m}.Run()) }

func inNamespace(t *testing.T, fn func()) {
	t.Helper()
	ns, err := testns.New("sockprobe")
	if err != nil {
		t.Fatal(err)
	}
	err = ns.Do(func() error {
		err := netlink.LinkSetUp(&netlink.Device{LinkAttrs: netlink.LinkAttrs{Index: 1}})
		fn()
		return err
	})
	if err := errors.Join(err, ns.Close()); err != nil {
		t.Fatal(err)
	}
}

func plainTCP(connection) error { return nil }

// A kernel that has none of the faults behaves like TCP, so TCP must pass.
func TestPlainTCPPasses(t *testing.T) {
	inNamespace(t, func() {
		for range 20 {
			if r := run(plainTCP); r != (Result{}) {
				t.Errorf("%+v", r)
			}
		}
	})
}

func TestFaultsAreFound(t *testing.T) {
	for want, r := range map[string]reader{
		"returns too early": {call: unix.SYS_RECVFROM, read: receiveSome, all: true},
		"misses data": {call: unix.SYS_RECVFROM, read: func(socket int, into []byte) (int, error) {
			if _, err := receiveSome(socket, into[:1]); err != nil {
				return 0, err
			}
			return receiveSome(socket, into)
		}},
		"interrupted": {call: unix.SYS_RECVFROM, read: func(socket int, into []byte) (int, error) {
			// With a timeout, the kernel does not restart the call after a signal.
			if err := unix.SetsockoptTimeval(socket, unix.SOL_SOCKET, unix.SO_RCVTIMEO, &unix.Timeval{Sec: 600}); err != nil {
				return 0, err
			}
			return receiveSome(socket, into)
		}},
	} {
		inNamespace(t, func() {
			if err := try(plainTCP, r); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("got %v, want %q", err, want)
			}
		})
	}
}

// The trials must run on each kernel, and always exclude the same receivers. The reason may differ: a trial ends at
// the first fault that it meets, and a kernel can have several.
func TestThisKernel(t *testing.T) {
	exclusions := func(r Result) (excluded [3]bool) {
		for i, err := range []error{r.Splice, r.Blocking, r.FIONREAD} {
			excluded[i] = err != nil
			says := func(text string) bool { return err != nil && strings.Contains(err.Error(), text) }
			if says("trial") || says("no data arrives") || says("does not wait") {
				t.Errorf("a trial did not run: %v", err)
			}
		}
		return excluded
	}
	inNamespace(t, func() {
		first := Run()
		t.Logf("%+v", first)
		want := exclusions(first)
		for range 20 {
			if r := Run(); exclusions(r) != want {
				t.Errorf("first %+v, then %+v", first, r)
			}
		}
	})
}
