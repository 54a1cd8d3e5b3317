package node

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/varve-net/varve/internal/x/durable"
)

// Defaulted says which settings of a [Config] have their default because the user has not given them. It lists the
// settings whose default would change a node that release 0b9c3835 has set up. On such a node the agent replaces
// these defaults by what that release did. The zero value replaces nothing.
type Defaulted struct {
	StateDir          bool
	IPv4Masquerade    bool
	IPv6Masquerade    bool
	LeaveHostFirewall bool
	ClusterAddress    bool
	// EnableIPv4 lets the agent go on without IPv4 in a Kubernetes cluster that has none.
	EnableIPv4 bool
	// EnableIPv6 does the same for IPv6, and also on any host that has none.
	EnableIPv6 bool
}

// oldDefaultsFile exists in a state directory that was taken over from release 0b9c3835. Its text is for people.
const (
	oldDefaultsFile = "defaults-of-0b9c3835"
	oldDefaultsText = "This node keeps the defaults of release 0b9c3835; see docs/operations/upgrade.md.\n" +
		"To get those of a new node, delete this file and restart the agent.\n"
)

// portOpenedFile exists if a node with the old defaults has once opened its port for other machines.
const (
	portOpenedFile = "port-opened"
	portOpenedText = "Other machines may rely on this node's port, so it stays open also without --cluster-address.\n"
)

// WithOldDefaults replaces the settings that the user has not given, if the node was taken over from release 0b9c3835.
func WithOldDefaults(c Config) (Config, error) {
	old, err := hasOldDefaults(c.StateDir)
	if err != nil {
		return c, fmt.Errorf("defaults of the release that has set up this node: %w", err)
	}
	if !old {
		return c, nil
	}
	var kept []string
	if c.Defaulted.IPv4Masquerade {
		c.IPv4Masquerade, kept = false, append(kept, "--enable-ipv4-masquerade=false")
	}
	if c.Defaulted.IPv6Masquerade {
		c.IPv6Masquerade, kept = false, append(kept, "--enable-ipv6-masquerade=false")
	}
	if c.Defaulted.LeaveHostFirewall {
		c.LeaveHostFirewall, kept = true, append(kept, "--open-host-firewall=false")
	}
	opened := filepath.Join(c.StateDir, portOpenedFile)
	if _, err := os.Stat(opened); errors.Is(err, fs.ErrNotExist) {
		if c.Defaulted.ClusterAddress && c.Orchestrator == nil && c.ClusterMeshConfig == "" {
			c.ClusterAddress, kept = ClusterAddressOff, append(kept, "--cluster-address=off")
		} else if c.ClusterAddress != ClusterAddressOff {
			if err := writeText(opened, portOpenedText); err != nil {
				return c, err
			}
		}
	}
	if len(kept) > 0 {
		c.Logger.Info("this node keeps the defaults of the release that has set it up; give these settings to change them",
			"settings", kept, "file", filepath.Join(c.StateDir, oldDefaultsFile))
	}
	return c, nil
}

// hasOldDefaults reports whether a state directory keeps the defaults of release 0b9c3835. If that release was the
// last to run there, it records this for later starts.
func hasOldDefaults(stateDir string) (bool, error) {
	var failed error
	has := func(name string) bool {
		_, err := os.Stat(filepath.Join(stateDir, name))
		if !errors.Is(err, fs.ErrNotExist) {
			failed = errors.Join(failed, err)
		}
		return err == nil
	}
	if has(oldDefaultsFile) {
		return true, nil
	}
	// Every agent writes digests of its tables; a backup or a restored snapshot has none. All later releases make
	// host.json and facts before that. `varve cleanup` removes host.json.
	if old := has("tables-0.digests") && !has("host.json") && !has("facts"); !old || failed != nil {
		return false, failed
	}
	return true, writeText(filepath.Join(stateDir, oldDefaultsFile), oldDefaultsText)
}

func writeText(path, text string) error {
	return durable.Replace(path, 0o640, func(w io.Writer) error {
		_, err := io.WriteString(w, text)
		return err
	})
}
