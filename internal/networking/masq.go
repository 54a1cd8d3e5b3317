package networking

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/varve-net/varve/internal/kit/component"
	"github.com/varve-net/varve/internal/x/input"
	"github.com/varve-net/varve/internal/x/timing"
)

// This file follows the configuration file of ip-masq-agent.

// masqEvery is how often the agent checks whether the file has changed.
const masqEvery = 5 * time.Second

// masqFile is the configuration of ip-masq-agent. It has destinations for which containers keep their own
// addresses.
type masqFile struct {
	NonMasqueradeCIDRs []string `yaml:"nonMasqueradeCIDRs"`
	MasqLinkLocal      bool     `yaml:"masqLinkLocal"`
	MasqLinkLocalIPv6  bool     `yaml:"masqLinkLocalIPv6"`
	ResyncInterval     string   `yaml:"resyncInterval"` // ignored: the agent reads the file when it changes
}

// masqDefaults are used if the file is missing or has no ranges.
var masqDefaults = []string{
	"10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "100.64.0.0/10", "192.0.0.0/24", "192.0.2.0/24", "192.88.99.0/24",
	"198.18.0.0/15", "198.51.100.0/24", "203.0.113.0/24", "240.0.0.0/4",
}

// readMasq parses the file's text. Empty text gives the defaults. unread is set if the file has a second document.
func readMasq(text []byte) (out []netip.Prefix, unread *input.Error, err error) {
	var f masqFile
	if unread, err = input.DecodeSettings(text, &f); err != nil {
		return nil, nil, err
	}
	cidrs := f.NonMasqueradeCIDRs
	if len(cidrs) == 0 {
		cidrs = masqDefaults
	}
	if !f.MasqLinkLocal {
		cidrs = append(slices.Clone(cidrs), "169.254.0.0/16")
	}
	if !f.MasqLinkLocalIPv6 {
		cidrs = append(slices.Clone(cidrs), "fe80::/10")
	}
	for _, s := range cidrs {
		p, err := netip.ParsePrefix(s)
		if err != nil {
			return nil, nil, fmt.Errorf("nonMasqueradeCIDRs: %q is not a range; give one such as 10.0.0.0/8", s)
		}
		if p = p.Masked(); !slices.Contains(out, p) {
			out = append(out, p)
		}
	}
	return out, unread, nil
}

// masq follows the file of ip-masq-agent. If the file becomes invalid, the old ranges stay in use.
type masq struct {
	path   string
	apply  func([]netip.Prefix) error
	logger *slog.Logger

	mu     sync.Mutex
	ranges int
	warned bool // about a second document
	err    error
}

var _ component.Checker = (*masq)(nil)

// NewMasquerade returns the part that follows the file at path, and gives its ranges to the kernel.
func NewMasquerade(path string, untranslated func(by string, ranges []netip.Prefix) error, logger *slog.Logger) component.Component {
	return &masq{path: path, apply: func(r []netip.Prefix) error { return untranslated("ip-masq-agent", r) }, logger: logger}
}

func (m *masq) Run(ctx context.Context) error {
	for range timing.Every(ctx, masqEvery) {
		m.reload()
	}
	return nil
}

func (m *masq) Checks() []component.Check {
	return []component.Check{{Name: "ip-masq-agent", Run: m.check}}
}

func (m *masq) reload() {
	text, err := input.ReadFile(m.path)
	if errors.Is(err, fs.ErrNotExist) {
		err = nil
	}
	var ranges []netip.Prefix
	var unread *input.Error
	if err == nil {
		ranges, unread, err = readMasq(text)
	}
	if err == nil {
		err = m.apply(ranges)
	}
	if err != nil {
		err = fmt.Errorf("%s: %w; the old ranges stay in use", m.path, err)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if err != nil && (m.err == nil || m.err.Error() != err.Error()) {
		m.logger.Error("the file with exceptions from masquerade cannot be used", "error", err)
	}
	if unread != nil && !m.warned {
		m.logger.Warn("a part of the file with exceptions from masquerade has no effect", "reason", unread.In(m.path))
	}
	m.warned = unread != nil
	if m.err = err; err == nil {
		m.ranges = len(ranges)
	}
}

func (m *masq) check(context.Context) (string, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return fmt.Sprintf("containers keep their addresses for %d ranges of %s", m.ranges, m.path), m.err
}
