package reconcile

import (
	"fmt"
	"time"

	"github.com/spf13/pflag"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/internal/kit/node"
	"github.com/varve-net/varve/internal/kit/setting"
)

const (
	lifetimePrefix = "bpf-ct-timeout-"
	// maxLifetime is far below the 2^31 seconds at which the programs' comparisons of times go wrong.
	maxLifetime = 365 * 24 * time.Hour

	isLifetime = `pattern: '^([1-9][0-9]*[dhms]([0-9]+[hms])*)$', type: [string, "null"]`
)

// addLifetimes adds the flags for the lifetimes of flows. Their names are Cilium's.
func (a *agent) addLifetimes(l *setting.List) {
	a.lifetimes = map[string]*time.Duration{}
	lifetime := func(name string, seconds uint32, usage string) setting.Entry {
		a.lifetimes[name] = new(time.Duration)
		return l.Add(a.lifetimes[name], lifetimePrefix+name, time.Duration(seconds)*time.Second, usage)
	}
	c := abi.DefaultConfig([6]byte{})
	lifetime("regular-tcp", c.TCPEstablishedSeconds, "how long conntrack and NAT keep an idle TCP or SCTP connection").ExtraConfig(isLifetime)
	lifetime("regular-tcp-syn", c.TCPSynSeconds, "how long conntrack and NAT keep a connection whose handshake is not complete").
		ExtraConfig(isLifetime)
	lifetime("regular-tcp-fin", c.TCPClosingSeconds, "how long conntrack keeps a closed connection; its SNAT port rests for 2m or more").
		ExtraConfig(isLifetime)
	lifetime("regular-any", c.OtherSeconds, "how long conntrack and NAT keep an idle flow that is neither TCP nor SCTP, such as UDP").
		ExtraConfig(isLifetime)
	lifetime("service-tcp", c.TCPEstablishedSeconds, "for compatibility with Cilium: "+
		"if it is given and longer than --bpf-ct-timeout-regular-tcp, it replaces that for all connections").ExtraConfig(isLifetime)
	lifetime("service-any", c.OtherSeconds, "for compatibility with Cilium: "+
		"if it is given and longer than --bpf-ct-timeout-regular-any, it replaces that for all flows").ExtraConfig(isLifetime)
	lifetime("service-tcp-grace", c.TCPSynSeconds,
		"for compatibility with Cilium: it has no effect, because each new connection gets its backend chosen again").
		NoValue("it has no effect")
}

// fillLifetimes puts the given lifetimes into cfg. It logs each flag for services that does not do what it does in Cilium.
func (a *agent) fillLifetimes(c *node.Config, flags *pflag.FlagSet) error {
	given := map[string]uint32{} // in seconds
	for name, d := range a.lifetimes {
		if *d < time.Second || *d > maxLifetime || *d%time.Second != 0 {
			return fmt.Errorf("%s%s: %s; give whole seconds from 1s to %.0fh, such as 90s", lifetimePrefix, name, *d, maxLifetime.Hours())
		}
		if flags.Changed(lifetimePrefix + name) {
			given[name] = uint32(*d / time.Second)
		}
	}
	for _, kind := range []string{"tcp", "any"} {
		regular, service := "regular-"+kind, "service-"+kind
		if given[service] == 0 || *a.lifetimes[service] == *a.lifetimes[regular] {
			continue
		}
		longer := max(*a.lifetimes[service], *a.lifetimes[regular])
		given[regular] = uint32(longer / time.Second)
		c.Logger.Warn("varve has one lifetime for flows with and without a service, and uses the longer one; give both flags the same value",
			"flags", "--"+lifetimePrefix+service+", --"+lifetimePrefix+regular, "lifetime", longer)
	}
	if given["service-tcp-grace"] != 0 {
		c.Logger.Warn(
			"--" + lifetimePrefix + "service-tcp-grace has no effect: each new connection gets its backend chosen again; leave it out",
		)
	}
	l := &c.Lifetimes
	l.TCP, l.TCPSyn, l.TCPFin, l.Any = given["regular-tcp"], given["regular-tcp-syn"], given["regular-tcp-fin"], given["regular-any"]
	return nil
}
