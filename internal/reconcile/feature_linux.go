package reconcile

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/varve-net/varve/internal/kit/node"
	"github.com/varve-net/varve/internal/kit/setting"
)

// Agent registers the settings of the BPF maps and of their repair.
func (Feature) Agent() node.Hooks {
	a := new(agent)
	return node.Hooks{
		Settings: a.addSettings,
		Check:    checkSettings,
		Steps:    node.Steps{Fill: a.fill},
	}
}

// agent has the feature's own settings and state.
type agent struct {
	ctTCP, ctAny int
	mapMax       []string
	lifetimes    map[string]*time.Duration // by the name of the flag, without lifetimePrefix
}

const defaultDriftInterval = 2 * time.Second

func (a *agent) addSettings(l *setting.List, c *node.Config) {
	l.Under(setting.Datapath)
	l.Add(&c.DriftInterval, "drift-interval", defaultDriftInterval,
		"how often to check the kernel for changes by other programs, and repair them").
		ExtraConfig(setting.IsTimer)

	l.Under(setting.Maps)
	l.Group("bpf", "")
	l.Add(&c.BPFRoot, "bpf-root", node.DefaultBPFRoot, "directory of the BPF pins, on a bpffs or where one may be mounted").
		NoValue(setting.FixedByMounts).
		Folder()
	l.Value("bpf.root", "/sys/fs/bpf", "where the nodes have the BPF file system").Schema(setting.IsPath)
	l.Value("bpf.autoMount.enabled", "true", "false: it is mounted already, so no container is privileged")
	l.Add(&c.ConntrackMax, "bpf-ct-max", 0,
		"entries of each of the conntrack maps, one for IPv4 and one for IPv6 (0: by the machine's memory)").
		NoValue("another flag does the same")
	l.Add(&a.ctTCP, "bpf-ct-global-tcp-max", 0,
		"for compatibility with Cilium: conntrack entries for TCP; all protocols share the maps, so it is added to --bpf-ct-global-any-max").
		Helm("bpf.ctTcpMax").
		Comment("conntrack entries; all protocols share the sum of ctTcpMax and ctAnyMax. 0: the built-in size").Example(2097152)
	l.Add(&a.ctAny, "bpf-ct-global-any-max", 0,
		"for compatibility with Cilium: conntrack entries for protocols other than TCP; added to --bpf-ct-global-tcp-max").
		Helm("bpf.ctAnyMax").Comment("added to ctTcpMax").Example(1048576)
	l.Add(&c.PolicyMax, "bpf-policy-map-max", 0, "entries of the policy map (0: it grows by itself)").
		Helm("bpf.policyMapMax").
		Comment("entries of the policy map, for all pods of a node together; 0: the map grows by itself").Example(4194304)
	l.Add(&c.FragmentsMax, "bpf-fragments-map-max", 0, "entries of the map of fragmented datagrams (0: the built-in size)").
		Helm("bpf.fragmentsMapMax").Example(16384)
	l.Add(&a.mapMax, "bpf-map-max", nil,
		"entries of any BPF map, as MAP=ENTRIES, repeatable: classes=1048576; the error for an unknown name lists all")
	l.Value("bpf.mapMax", "{}", "sizes of BPF maps by name, such as classes: 1048576").
		Schema("additionalProperties: {" + setting.IsCount + "}")
	l.Value("bpf.memoryRequestMiB", "192", "for the maps; part of the default request for memory, unless there is a limit")
	a.addLifetimes(l)
}

func (a *agent) fill(c *node.Config, flags *pflag.FlagSet) error {
	if err := a.fillSizes(c); err != nil {
		return err
	}
	return a.fillLifetimes(c, flags)
}

func (a *agent) fillSizes(c *node.Config) error {
	for _, n := range []struct {
		name  string
		value int
	}{
		{"bpf-ct-max", c.ConntrackMax}, {"bpf-ct-global-tcp-max", a.ctTCP}, {"bpf-ct-global-any-max", a.ctAny},
		{"bpf-policy-map-max", c.PolicyMax}, {"bpf-fragments-map-max", c.FragmentsMax},
	} {
		if n.value < 0 || n.value > math.MaxInt32 {
			return fmt.Errorf("%s: %d; give a number of entries, or 0 for the built-in number", n.name, n.value)
		}
	}
	if both := a.ctTCP + a.ctAny; both > 0 {
		if c.ConntrackMax > 0 {
			return errors.New(
				"bpf-ct-max: cannot be combined with bpf-ct-global-tcp-max and bpf-ct-global-any-max; give either the first or the other two",
			)
		}
		c.ConntrackMax = both
	}
	if len(a.mapMax) > 0 {
		c.MapMax = make(map[string]uint32, len(a.mapMax))
	}
	for _, s := range a.mapMax {
		name, digits, _ := strings.Cut(s, "=")
		n, err := strconv.ParseUint(digits, 10, 31)
		if err != nil || n == 0 || name == "" {
			return fmt.Errorf("bpf-map-max: %q; give MAP=ENTRIES such as classes=1048576", s)
		}
		c.MapMax[name] = uint32(n)
	}
	return nil
}

func checkSettings(c *node.Config, p *setting.Problems) {
	c.DriftInterval = cmp.Or(c.DriftInterval, defaultDriftInterval)
	p.Refuse(c.DriftInterval < 100*time.Millisecond, "drift-interval: %s; give at least 100ms", c.DriftInterval)
}
