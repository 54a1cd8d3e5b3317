package policies

import (
	"context"
	"fmt"
	"net/netip"
	"time"

	"github.com/varve-net/varve/internal/x/input"
	"github.com/varve-net/varve/policy"
)

// GroupFile reads groups from a file, for machines that no cloud provider knows. The file must be on all nodes
// that may become the leader. It is YAML:
//
//	databases:
//	  db-1: [192.0.2.10, "2001:db8::10"]
//	  db-2: [192.0.2.11]
type GroupFile struct{ Path string }

var _ GroupProvider = GroupFile{}

// Interval implements Provider. It is short, since reading a file is cheap.
func (GroupFile) Interval() time.Duration { return 5 * time.Second }

// Machines implements Provider.
func (f GroupFile) Machines(_ context.Context, g *policy.Group) (map[netip.Addr]string, error) {
	text, err := input.ReadFile(f.Path)
	if err != nil {
		return nil, err
	}
	var groups map[string]map[string][]string
	unread, err := input.DecodeSettings(text, &groups)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", f.Path, err)
	}
	machines, ok := groups[g.File]
	if !ok && unread != nil {
		return nil, fmt.Errorf("%s: has no group %s: %w", f.Path, g.File, unread)
	}
	if !ok {
		return nil, fmt.Errorf("%s: has no group %s", f.Path, g.File)
	}
	out := map[netip.Addr]string{}
	for machine, addrs := range machines {
		for _, text := range addrs {
			a, err := netip.ParseAddr(text)
			if err != nil {
				return nil, fmt.Errorf("%s: group %s: machine %s: %q is no address", f.Path, g.File, machine, text)
			}
			put(out, a, machine)
		}
	}
	return out, nil
}

// put records which machine has an address. If two machines have it, the name that sorts first wins, so that
// the result is always the same.
func put(out map[netip.Addr]string, a netip.Addr, machine string) {
	a = a.Unmap().WithZone("") // the log stores no zone
	if !a.IsGlobalUnicast() {
		return
	}
	if has, ok := out[a]; !ok || machine < has {
		out[a] = machine
	}
}
