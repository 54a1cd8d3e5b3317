package flows

import (
	"context"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

var writeFormats = flag.String("write-formats", "", "write what this version writes into this folder of testdata, and what is read of it")

// Records of every version are still read in the same way.
func TestOldFormats(t *testing.T) {
	if *writeFormats != "" {
		writeAll(t, filepath.Join("testdata", *writeFormats))
	}
	versions, err := filepath.Glob("testdata/v*")
	if err != nil || len(versions) == 0 {
		t.Fatal(versions, err)
	}
	for _, dir := range versions {
		want, err := os.ReadFile(filepath.Join(dir, "flows.txt"))
		if err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(string(want), listing(t, dir)); diff != "" {
			t.Errorf("%s (-recorded +read):\n%s", dir, diff)
		}
	}
}

// listing returns the whole content of a record as text.
func listing(t *testing.T, dir string) string {
	t.Helper()
	s, err := OpenReadOnly(dir)
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	var b strings.Builder
	err = s.Read(t.Context(), 100*second, 200*second, func(f *Flow) error {
		text := strings.Replace(fmt.Sprintf("flow %+v\n", *f), " Untracked:false", "", 1)
		if f.Request == (Request{}) { // older versions recorded no more than this
			text = strings.NewReplacer(fmt.Sprintf(" Request:%+v", f.Request), "", " LatencyNS:0", "").Replace(text)
		}
		b.WriteString(text)
		return nil
	}, func(g Gap) error {
		fmt.Fprintf(&b, "gap %+v\n", g)
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	laterFields := strings.NewReplacer(
		fmt.Sprintf(" DstNames:[] Context:0 Spread:%+v Replies:%+v Volume:%+v Zones:%+v", Spread{}, Replies{}, Volume{}, Zones{}), "",
		fmt.Sprintf(" Dialled:%+v", Dialled{}), "", " Stopped:false", "", " Stopped:true", "")
	return laterFields.Replace(b.String())
}

func writeAll(t *testing.T, dir string) {
	t.Helper()
	c := &clock{100 * second}
	for run := range 2 { // nothing is recorded between the two runs
		s := openStore(t, dir, c, func(cfg *Config) { cfg.MaxBytes = segmentParts * 256 })
		for n := range 8 {
			f := s.flow(n)
			f.Verdict = Verdict(1 + n%3)
			if f.Verdict != Dropped {
				f.Reason = 0
			}
			s.Observe(f, 0)
			s.pass(time.Second)
			s.Observe(s.flow(n+run), 0)
			*s.lost += uint64(n / 7)
			s.write(false)
		}
		done, stop := context.WithCancel(t.Context())
		stop()
		s.Run(done)
		c.ns += 5 * second
	}
	if err := os.WriteFile(filepath.Join(dir, "flows.txt"), []byte(listing(t, dir)), 0o600); err != nil {
		t.Fatal(err)
	}
}
