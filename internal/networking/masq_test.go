package networking

import (
	"bytes"
	"errors"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/text/encoding/unicode"
)

// The file of ip-masq-agent, as it changes.
func TestMasqFile(t *testing.T) {
	var applied []netip.Prefix
	path := filepath.Join(t.TempDir(), "ip-masq-agent")
	m := &masq{path: path, logger: slog.New(slog.DiscardHandler), apply: func(r []netip.Prefix) error { applied = r; return nil }}
	private, linkLocal := netip.MustParsePrefix("172.16.0.0/12"), netip.MustParsePrefix("169.254.0.0/16")
	one := netip.MustParsePrefix("198.51.100.0/24")
	for _, step := range []struct {
		text, problem string
		want, not     []netip.Prefix
	}{
		{"", "", []netip.Prefix{private, linkLocal}, nil},
		{"nonMasqueradeCIDRs: [198.51.100.0/24, \"2001:db8::/32\"]\nmasqLinkLocal: true\nresyncInterval: 60s\n", "", []netip.Prefix{one}, []netip.Prefix{private, linkLocal}},
		{"nonMasqueradeCIDRs: [198.51.100.300/24]", "is not a range", []netip.Prefix{one}, []netip.Prefix{private}},
		{"masqEverything: true", "masqEverything", []netip.Prefix{one}, nil},
		{`{"nonMasqueradeCIDRs": ["172.16.0.0/12"]}`, "", []netip.Prefix{private, linkLocal}, []netip.Prefix{one}},
	} {
		if err := os.WriteFile(path, []byte(step.text), 0o600); err != nil {
			t.Fatal(err)
		}
		m.reload()
		_, err := m.check(t.Context())
		if (err == nil) != (step.problem == "") || err != nil && !strings.Contains(err.Error(), step.problem) {
			t.Errorf("%q: %v, want %q", step.text, err, step.problem)
		}
		for _, p := range step.want {
			if !slices.Contains(applied, p) {
				t.Errorf("%q: %s is not in %v", step.text, p, applied)
			}
		}
		for _, p := range step.not {
			if slices.Contains(applied, p) {
				t.Errorf("%q: %s is in %v", step.text, p, applied)
			}
		}
	}
	if err := os.Remove(path); err != nil {
		t.Fatal(err)
	}
	m.reload()
	if _, err := m.check(t.Context()); err != nil || !slices.Contains(applied, private) {
		t.Errorf("without a file: %v, %v", applied, errors.Unwrap(err))
	}
}

func TestMasqFileAsSaved(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "file")
	data, _ := unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().String(`{"nonMasqueradeCIDRs": ["10.1.0.0\/16"], "masqLinkLocal": "true", "masqLinkLocalIPv6": true} {"masqLinkLocal": false}`)
	if err := os.WriteFile(path, []byte(data), 0o600); err != nil {
		t.Fatal(err)
	}
	var said bytes.Buffer
	var got []netip.Prefix
	m := masq{
		path:   path,
		apply:  func(ranges []netip.Prefix) error { got = ranges; return nil },
		logger: slog.New(slog.NewTextHandler(&said, nil)),
	}
	m.reload()
	m.reload()
	if m.err != nil || len(got) != 1 || got[0].String() != "10.1.0.0/16" || strings.Count(said.String(), "only the first document is read") != 1 {
		t.Errorf("%v, %v, %s", got, m.err, &said)
	}
}
