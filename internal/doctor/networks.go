//go:build linux

package doctor

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/varve-net/varve/internal/doctor/othernet"
	"github.com/varve-net/varve/internal/x/cniconf"
	"github.com/varve-net/varve/internal/x/phrase"
)

// CheckOtherNetworks is the name of the check for what other container networks have left.
const CheckOtherNetworks = "other-networks"

// maxNamed limits how many objects a finding names.
const maxNamed = 4

func (c Config) survey(ctx context.Context, surveyor *othernet.Surveyor) (othernet.Machine, error) {
	where := othernet.Config{
		IsOwnDevice: isOurDevice,
		Nftables:    c.AgentPID == os.Getpid() || c.kernelFiles().isLoaded(nfTables), // an agent uses nftables anyway
		Cgroup:      cmp.Or(c.CgroupRoot, c.root+"/sys/fs/cgroup"),
		BPFFS:       c.root + "/sys/fs/bpf",
		Containers:  c.Containers,
	}
	if c.Native {
		where.Routed = c.Ranges
	}
	return surveyor.Survey(ctx, where)
}

func (c Config) checkOtherNetworks(ctx context.Context) ([]Finding, error) {
	found, _, err := c.otherNetworks(ctx, new(othernet.Surveyor))
	return found, err
}

// otherNetworks returns a fault for each network that is gone and still acts on packets, or that acts on varve's CIDRs.
// beside says of each of the others why it counts as running.
func (c Config) otherNetworks(ctx context.Context, surveyor *othernet.Surveyor) (found []Finding, beside []string, err error) {
	machine, err := c.survey(ctx, surveyor)
	if err != nil {
		return nil, nil, err
	}
	unseen := machine.Unseen
	if c.CNI != nil && c.CNI.Passive {
		beside = append(beside, "varve is passive, and enforces no policy for this node's containers")
	}
	for _, p := range machine.Networks {
		acting := slices.DeleteFunc(slices.Clone(p.Objects), func(o othernet.Object) bool { return o.Idle })
		covering, cidr := c.coveringObject(acting)
		if cidr == (netip.Prefix{}) && (p.Network == othernet.Bridge || len(acting)+p.Containers == 0) {
			continue
		}
		runs, err := c.signOfLife(ctx, p)
		unseen = errors.Join(unseen, err)
		f := Finding{Severity: Fault, Remedy: "run these commands on this node", Commands: p.Commands()}
		switch {
		case cidr.IsValid():
			f.Problem = fmt.Sprintf("the %s of %s covers varve's pod CIDR %s", covering.Name, p.Name, cidr)
			f.Breaks = "packets of containers are misrouted or masqueraded"
			if runs != "" {
				f.Remedy = fmt.Sprintf("%s still runs (%s); install varve again with another pool, or remove %[1]s, restart its containers, "+
					"and only then %[3]s", p.Name, runs, f.Remedy)
			}
		case runs != "":
			beside = append(beside, fmt.Sprintf("%s runs beside varve (%s)", p.Name, runs))
			continue
		case err != nil:
			continue
		default:
			f.Problem = fmt.Sprintf("%s has left: %s", p.Name, objectNames(acting))
			f.Breaks = "a network that is gone still acts on packets"
		}
		found = append(found, f)
	}
	return found, beside, unseen
}

// coveringObject returns an object that acts on one of varve's CIDRs, and that CIDR; the zero Prefix: there is none.
func (c Config) coveringObject(objects []othernet.Object) (othernet.Object, netip.Prefix) {
	for _, o := range slices.Backward(objects) {
		for _, covered := range o.Covers {
			if i := slices.IndexFunc(c.Ranges, covered.Overlaps); i >= 0 {
				return o, c.Ranges[i]
			}
		}
	}
	return othernet.Object{}, netip.Prefix{}
}

func objectNames(objects []othernet.Object) string {
	var names []string
	for _, o := range objects {
		names = append(names, o.Name)
	}
	return phrase.List(names, maxNamed)
}

// signOfLife says why a network counts as running, or returns "" if it is gone.
func (c Config) signOfLife(ctx context.Context, p *othernet.Presence) (string, error) {
	if p.Containers > 0 {
		return phrase.Count(p.Containers, "container") + " on this node", nil
	}
	chained, err := c.chainedConfigs()
	for _, conf := range chained {
		if slices.ContainsFunc(p.Plugins, func(plugin string) bool { return hasPlugin(conf, plugin) }) {
			return "varve is chained behind it", nil
		}
	}
	if len(p.Daemons) == 0 {
		return "", err
	}
	if c.hasProcess(p.Daemons) {
		return "its daemon runs", nil
	}
	if c.Cluster == nil {
		return "", err
	}
	names, failed := c.Cluster.HostPods(ctx, c.Node) // the agent's pod does not see the processes of other pods
	if slices.ContainsFunc(p.Daemons, func(name string) bool { return slices.Contains(names, name) }) {
		return "its pod is on this node", nil
	}
	if failed != nil {
		err = errors.Join(err, fmt.Errorf("the pods of %s: %w", p.Name, failed))
	}
	return "", err
}

// chainedConfigs returns the CNI configurations behind which varve may chain.
func (c Config) chainedConfigs() ([]cniconf.Config, error) {
	if c.CNI == nil || !c.CNI.Chained {
		return nil, nil
	}
	return c.CNI.others()
}

// hasProcess reports whether a process in this network namespace has one of the names.
func (c Config) hasProcess(names []string) bool {
	own, _ := os.Readlink("/proc/thread-self/ns/net") // then all processes count
	files, _ := filepath.Glob("/proc/[0-9]*/comm")    // the pattern is valid
	return slices.ContainsFunc(files, func(file string) bool {
		name, _ := os.ReadFile(file) // the process may have ended
		if !slices.Contains(names, strings.TrimSpace(string(name))) {
			return false
		}
		namespace, err := os.Readlink(filepath.Join(filepath.Dir(file), "ns/net"))
		return own == "" || namespace == own || errors.Is(err, os.ErrPermission)
	})
}
