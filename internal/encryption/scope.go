//go:build linux

package encryption

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/vishvananda/netlink"
	"google.golang.org/protobuf/proto"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/x/netdump"
	"github.com/varve-net/varve/internal/x/system"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

const (
	// maxDistrusted is how many nodes an event names.
	maxDistrusted = 16
	// scopeRetry is how long the node waits after the log has refused its scope.
	scopeRetry = 30 * time.Second
)

// ParsePorts reads the ports of --encrypt-node-exempt-ports. Its errors name the setting.
func ParsePorts(texts []string) (tcp, udp []uint32, err error) {
	if len(texts) > MaxExtraPorts {
		return nil, nil, fmt.Errorf("encrypt-node-exempt-ports: %d ports; give at most %d", len(texts), MaxExtraPorts)
	}
	for _, text := range texts {
		number, protocol, named := strings.Cut(strings.ToLower(strings.TrimSpace(text)), "/")
		port, err := strconv.ParseUint(number, 10, 16)
		unknownProtocol := named && protocol != "tcp" && protocol != "udp"
		switch {
		case err != nil || port == 0 || unknownProtocol:
			return nil, nil, fmt.Errorf("encrypt-node-exempt-ports: %q; give a port such as 22, 22/tcp or 53/udp", text)
		case protocol == "udp":
			udp = append(udp, uint32(port))
		default:
			tcp = append(tcp, uint32(port))
		}
	}
	return tcp, udp, nil
}

// scope returns what this node should say about itself at a view.
func (e *encryption) scope(v fsm.View) *eventpb.EncryptionScope {
	tcp := e.exemptTCP
	if me, ok := v.Node(e.Node); ok {
		tcp = append(NeededPorts(v, me), tcp...)
	}
	s := &eventpb.EncryptionScope{Nodes: e.Nodes, Strict: e.Settings.Strict, Exempt: ExemptPorts(tcp, e.exemptUDP)}
	s.Distrusted = slices.Sorted(maps.Keys(e.keyring.distrusted))
	s.Distrusted = s.Distrusted[:min(len(s.Distrusted), maxDistrusted)]
	return s
}

// announceWith announces keys, which may be nil, together with a scope. Older nodes cannot read a scope. While the
// cluster has one, the keys go alone.
func (e *encryption) announceWith(ctx context.Context, keys *eventpb.NodeEncrypted, scope *eventpb.EncryptionScope) error {
	me, ok := e.stepped.Node(e.Node)
	if !ok || me.Left {
		return nil
	}
	said := AnnouncedCoverage(me)
	if said == nil && system.SinceBoot() < e.scopeDue {
		scope = nil
	}
	if keys == nil && proto.Equal(said, scope) {
		return nil
	}
	with := proto.CloneOf(keys)
	if with == nil {
		pb := me.Encryption.PB()
		for _, k := range pb.GetKeys() {
			k.Revision, k.TimeUnixNs = 0, 0
		}
		with = &eventpb.NodeEncrypted{Name: e.Node, Keys: pb.GetKeys(), Ready: pb.GetReady(), Clusters: pb.GetClusters()}
	}
	with.Scope = scope
	err := e.announce(ctx, with)
	isFirstScope := said == nil && scope != nil
	if err == nil || !isFirstScope || !isRefusal(err) {
		return err
	}
	e.scopeDue = system.SinceBoot() + scopeRetry
	if keys == nil {
		return nil
	}
	return e.announce(ctx, keys)
}

// checkLink refuses to encrypt the node's own packets if they may carry varve's tunnel: each would enter it again.
func (e *encryption) checkLink(ctx context.Context) error {
	if !e.Nodes {
		return nil
	}
	me, ok := e.View().Node(e.Node)
	if !ok {
		return nil
	}
	addrs, err := netdump.Whole(ctx, func() ([]netlink.Addr, error) { return netlink.AddrList(nil, netlink.FAMILY_ALL) })
	if err != nil {
		return err
	}
	for _, a := range addrs {
		for _, end := range me.TunnelAddresses {
			if !a.IP.Equal(end.AsSlice()) {
				continue
			}
			if l, err := netlink.LinkByIndex(a.LinkIndex); err == nil { // else it was just removed
				if err := checkUnderlay(l.Attrs().Name, l.Type(), l.Attrs().EncapType, len(e.exemptUDP) > 0); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

func checkUnderlay(name, kind, encapsulation string, exemptsUDP bool) error {
	switch {
	case slices.Contains([]string{"wireguard", "tuntap", "vxlan", "geneve"}, kind):
		if !exemptsUDP {
			return fmt.Errorf("encrypt-node: nodes reach this one through %s, a tunnel whose own packets must not enter it; "+
				"give its port with --encrypt-node-exempt-ports, such as 51820/udp, or leave out encrypt-node", name)
		}
	case kind == "gretap", kind == "ip6gretap", encapsulation != "ether" && encapsulation != "loopback":
		return fmt.Errorf("encrypt-node: does not work through %s, an interface of the type %s; "+
			"leave it out, or choose another address with --node-ip", name, kind)
	}
	return nil
}

// isRefusal reports whether an append has failed for another reason than a missing leader.
func isRefusal(err error) bool {
	return !slices.ContainsFunc([]error{log.ErrNotLeader, log.ErrUncertain, context.DeadlineExceeded, context.Canceled}, func(e error) bool {
		return errors.Is(err, e)
	})
}
