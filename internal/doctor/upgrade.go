//go:build linux

package doctor

import (
	"strings"

	"github.com/varve-net/varve/bpf/pins"
	"github.com/varve-net/varve/internal/x/version"
)

// checkUpgrade warns if an agent of this binary would restart the datapath (ADR 124).
func (c Config) checkUpgrade() ([]Finding, error) {
	found, err := pins.Superseded(c.BPFRoot)
	if err != nil || len(found) == 0 {
		return nil, err
	}
	return []Finding{{
		Severity: Warning,
		Problem:  "the running BPF programs are from a release that is more than one step away (maps " + strings.Join(found, ", ") + ")",
		Breaks:   "an agent of this version restarts the datapath, and open connections may be reset",
		Remedy: "to keep them, upgrade to " + version.LastRelease() + " first. " +
			"Make a backup: the running release may not be able to take over again",
	}}, nil
}
