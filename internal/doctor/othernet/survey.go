package othernet

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/cilium/ebpf"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/internal/x/netdump"
)

// Config says where to look.
type Config struct {
	// IsOwnDevice reports whether varve has made an interface.
	IsOwnDevice func(name string) bool
	// Routed are varve's CIDRs to which the machine may need routes of other programs.
	Routed []netip.Prefix
	// Nftables says that the kernel has loaded nftables. A question would load it.
	Nftables bool
	// Cgroup is the root of the cgroup2, and BPFFS the folder in which other programs pin their links.
	Cgroup, BPFFS string
	// Containers returns the addresses of all containers; nil: host ports are not checked.
	Containers func(context.Context) (map[netip.Addr]string, error)
}

// Machine is the result of a survey.
type Machine struct {
	Networks []*Presence
	// Routes of the main table and Addresses are those that varve has not made.
	Routes    []Route
	Addresses []Address
	// OwnCIDRs are the pod CIDRs for which varve has set the machine up.
	OwnCIDRs []netip.Prefix
	// Unseen says which rules and programs could not be read.
	Unseen error
}

// Presence is what one network has on the machine.
type Presence struct {
	*Network
	Containers int
	// CIDRs are those that its firewall rules name.
	CIDRs []netip.Prefix
	// Objects come in the order in which to remove them.
	Objects []Object
}

// Kind is a kind of object. The order is that of removal: the objects by which one recognises the others go last.
type Kind int

// The kinds.
const (
	RouteKind Kind = iota
	RuleKind
	ProgramKind
	DeviceKind
	ChainKind
)

// Object is a part of a network in the kernel.
type Object struct {
	Kind Kind
	Name string // such as "interface flannel.1"
	// Commands remove it.
	Commands []string
	// Covers are the addresses that it routes or translates, as far as they are known.
	Covers []netip.Prefix
	// Idle says that it changes the fate of no packet.
	Idle bool
}

// Commands returns the commands that remove all objects.
func (p *Presence) Commands() (all []string) {
	for _, o := range p.Objects {
		for _, c := range o.Commands {
			if !slices.Contains(all, c) {
				all = append(all, c)
			}
		}
	}
	return all
}

// Surveyor makes surveys, one at a time. It remembers what is costly to read. The zero value is ready.
type Surveyor struct {
	legacy    map[string]legacyTable
	hostPorts map[string][]Object       // the last result for each command of iptables
	programs  map[ebpf.ProgramID]string // the names of those that the last survey saw
}

// survey is one look at the machine.
type survey struct {
	Config
	*Surveyor
	Machine
	handle       *netlink.Handle
	links        []netlink.Link
	found        map[*Network]*Presence
	seenPrograms map[ebpf.ProgramID]string
}

// Survey looks at the machine. It fails only if it cannot read interfaces, addresses or routes.
func (r *Surveyor) Survey(ctx context.Context, c Config) (Machine, error) {
	h, err := netlink.NewHandle(unix.NETLINK_ROUTE)
	if err != nil {
		return Machine{}, fmt.Errorf("netlink: %w", err)
	}
	defer h.Close()
	s := &survey{Config: c, Surveyor: r, handle: h, found: map[*Network]*Presence{}}
	s.links, err = netdump.Whole(ctx, h.LinkList)
	if err != nil {
		return Machine{}, fmt.Errorf("interfaces: %w", err)
	}
	// Chains and programs come first. They show whose a route or a bridge is.
	s.Unseen = errors.Join(s.findChains(ctx), s.findPrograms())
	if err := s.findDevicesAndRoutes(ctx); err != nil {
		return Machine{}, err
	}
	s.Unseen = errors.Join(s.Unseen, s.findCiliumRules(ctx), s.findCiliumIPsec(ctx))
	s.findCiliumPins()
	for _, n := range networks {
		if p := s.found[n]; p != nil {
			slices.SortStableFunc(p.Objects, func(a, b Object) int { return int(a.Kind - b.Kind) })
			s.Networks = append(s.Networks, p)
		}
	}
	return s.Machine, nil
}

// of notes that the machine has a network, and returns what is known of it.
func (s *survey) of(n *Network) *Presence {
	if s.found[n] == nil {
		s.found[n] = &Presence{Network: n}
	}
	return s.found[n]
}

// add notes an object. Objects of the same name become one.
func (s *survey) add(n *Network, o Object) {
	p := s.of(n)
	i := slices.IndexFunc(p.Objects, func(have Object) bool { return have.Name == o.Name })
	if i < 0 {
		p.Objects = append(p.Objects, o)
		return
	}
	have := &p.Objects[i]
	have.Commands = append(have.Commands, o.Commands...)
	have.Covers = append(have.Covers, o.Covers...)
	have.Idle = have.Idle && o.Idle
}
