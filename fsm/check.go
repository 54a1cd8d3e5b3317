package fsm

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"unicode"

	"github.com/varve-net/varve/fsm/vip"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// Limits, so that a hostile event cannot create rows that slow down every node. They are far above normal use.
const (
	maxLabels        = 256  // of an object, without CorrectionManyLabels
	maxManyLabels    = 8192 // with it, and in snapshots
	MaxNamedPorts    = 256
	maxNodeAddresses = 64
	maxNodeCIDRs     = 64
	maxInterface     = 15   // IFNAMSIZ - 1
	maxPath          = 4096 // PATH_MAX
	maxNetnsID       = 64
	maxNodeText      = 253 // a DNS name, a server id, a version or a zone
	maxHostPort      = maxNodeText + len(":65535")
)

// MaxLabels returns how many labels a node, a namespace, an endpoint or a service may have.
func (v View) MaxLabels() int { return v.tables().labelLimit() }

func (t *tables) labelLimit() int {
	if t.corrected(CorrectionManyLabels) {
		return maxManyLabels
	}
	return maxLabels
}

// checkLabels checks labels of namespaces and endpoints by the exact rules of Kubernetes:
// selectors accept no other labels, so nothing could select them.
func checkLabels(labels map[string]string, labelLimit int) error {
	if len(labels) > labelLimit {
		return fmt.Errorf("labels: got %d, at most %d are allowed", len(labels), labelLimit)
	}
	if err := policy.CheckLabels(labels); err != nil {
		return fmt.Errorf("labels: %w", err)
	}
	return nil
}

func checkRef(ref EndpointRef) error {
	if err := policy.CheckNamespace(ref.Namespace); err != nil {
		return fmt.Errorf("ref.namespace: %w", err)
	}
	if err := policy.CheckName(ref.Name); err != nil {
		return fmt.Errorf("ref.name: %w", err)
	}
	return nil
}

// endpointRow checks an EndpointCreated and makes the endpoint's row, without ID,
// Identity and revisions: these follow from the state.
func endpointRow(c *eventpb.EndpointCreated, labelLimit int) (Endpoint, error) {
	if c == nil {
		return Endpoint{}, errors.New("created: missing")
	}
	e := Endpoint{
		Ref:                EndpointRef{c.GetRef().GetNamespace(), c.GetRef().GetName()},
		Incarnation:        c.Incarnation,
		Node:               c.Node,
		Labels:             c.Labels,
		HostInterface:      c.HostInterface,
		ContainerInterface: c.ContainerInterface,
		Netns:              c.Netns,
		NetnsID:            c.NetnsId,
		AuditMode:          c.PolicyAuditMode,
		BigTCP:             c.BigTcp,
		SockOps:            c.SockOps,
		ContainerID:        c.ContainerId,
		CNINetwork:         c.CniNetwork,
		WorkloadUID:        c.WorkloadUid,
		Adopted:            c.Adopted,
		Routed:             c.Routed,
		IngressBandwidth:   c.IngressBandwidth,
		EgressBandwidth:    c.EgressBandwidth,
	}
	if err := checkRef(e.Ref); err != nil {
		return Endpoint{}, err
	}
	if e.Incarnation == 0 {
		return Endpoint{}, errors.New("incarnation: must be at least 1")
	}
	if err := policy.CheckName(e.Node); err != nil {
		return Endpoint{}, fmt.Errorf("node: %w", err)
	}
	if err := checkLabels(e.Labels, labelLimit); err != nil {
		return Endpoint{}, err
	}
	err := checkSockOps(c.SockOps)
	if err != nil {
		return Endpoint{}, err
	}
	if e.MTU, err = interfaceMTU(c.Mtu); err != nil {
		return Endpoint{}, err
	}
	if e.ServiceAccount, err = serviceAccount(c.ServiceAccount); err != nil {
		return Endpoint{}, err
	}
	for i, b := range c.Addresses {
		a, err := parseAddr(b)
		if err != nil {
			return Endpoint{}, fmt.Errorf("addresses[%d]: %w", i, err)
		}
		family := &e.IPv4
		if a.Is6() {
			family = &e.IPv6
		}
		if family.IsValid() {
			return Endpoint{}, fmt.Errorf("addresses[%d]: %s: want at most one address of each family, and %s is given already", i, a, *family)
		}
		*family = a
	}
	if e.MAC, err = unicastMAC(c.Mac); err != nil {
		return Endpoint{}, err
	}
	if e.NamedPorts, err = namedPorts(c.NamedPorts); err != nil {
		return Endpoint{}, err
	}
	if e.HostPorts, err = ParseHostPorts(c.HostPorts); err != nil {
		return Endpoint{}, err
	}
	if e.Adopted && len(e.HostPorts) > 0 {
		return Endpoint{}, errors.New("host_ports: an adopted endpoint cannot have them; its own network publishes its ports")
	}
	for _, f := range []struct {
		name, value string
		most        int
		slash       bool
	}{
		{"host_interface", e.HostInterface, maxInterface, false},
		{"container_interface", e.ContainerInterface, maxInterface, false},
		{"netns", e.Netns, maxPath, true},
		{"netns_id", e.NetnsID, maxNetnsID, false},
		{"container_id", e.ContainerID, maxNodeText, false},
		{"cni_network", e.CNINetwork, maxNodeText, false},
		{"workload_uid", e.WorkloadUID, maxNodeText, false},
	} {
		if err := checkText(f.value, f.most, f.slash); err != nil {
			return Endpoint{}, fmt.Errorf("%s: %w", f.name, err)
		}
	}
	if (e.ContainerID == "") != (e.CNINetwork == "") {
		return Endpoint{}, errors.New("container_id and cni_network: give both or none")
	}
	if e.Routed && !e.Adopted {
		return Endpoint{}, errors.New("routed: only an adopted endpoint can have it")
	}
	return e, nil
}

// endpointChanges checks an EndpointUpdated and returns the fields that it changes: labels,
// service account, named ports, audit mode, and the settings of the interface.
func endpointChanges(u *eventpb.EndpointUpdated, labelLimit int) (Endpoint, error) {
	e := Endpoint{Labels: u.GetLabels(), AuditMode: u.GetPolicyAuditMode(), BigTCP: u.GetBigTcp(), SockOps: u.GetSockOps()}
	e.IngressBandwidth, e.EgressBandwidth = u.GetIngressBandwidth(), u.GetEgressBandwidth()
	err := checkLabels(e.Labels, labelLimit)
	if err == nil {
		err = checkSockOps(e.SockOps)
	}
	if err == nil {
		e.MTU, err = interfaceMTU(u.GetMtu())
	}
	if err == nil {
		e.ServiceAccount, err = serviceAccount(u.GetServiceAccount())
	}
	if err == nil {
		e.NamedPorts, err = namedPorts(u.GetNamedPorts())
	}
	return e, err
}

func checkSockOps(o eventpb.SockOps) error {
	if o < 0 || o > eventpb.SockOps_SOCK_OPS_ALWAYS {
		return fmt.Errorf("sock_ops: %d: must be 0 to %d", o, eventpb.SockOps_SOCK_OPS_ALWAYS)
	}
	return nil
}

// interfaceMTU accepts 0 (not set), or 1280 to 65535: the minimum of IPv6 (RFC 8200,
// section 5) and the maximum of IPv4.
func interfaceMTU(mtu uint32) (uint16, error) {
	if mtu != 0 && mtu < 1280 || mtu > 65535 {
		return 0, fmt.Errorf("mtu: %d: must be 0 or 1280 to 65535", mtu)
	}
	return uint16(mtu), nil
}

func serviceAccount(name string) (string, error) {
	if name == "" {
		return policy.DefaultName, nil
	}
	if err := policy.CheckName(name); err != nil {
		return "", fmt.Errorf("service_account: %w", err)
	}
	return name, nil
}

// parseAddr decodes 4 or 16 bytes. It refuses addresses that other hosts cannot reach.
func parseAddr(b []byte) (netip.Addr, error) {
	a, ok := netip.AddrFromSlice(b)
	switch {
	case !ok:
		return netip.Addr{}, fmt.Errorf("%d bytes, want 4 or 16", len(b))
	case a.Is4In6():
		return netip.Addr{}, fmt.Errorf("%s: write an IPv4 address as 4 bytes", a)
	case a.IsUnspecified(), a.IsMulticast(), a.IsLoopback(), a == netip.AddrFrom4([4]byte{255, 255, 255, 255}),
		a.Is6() && a.IsLinkLocalUnicast():
		return netip.Addr{}, fmt.Errorf("%s: want a unicast address that other hosts can reach", a)
	}
	return a, nil
}

func unicastMAC(b []byte) (mac [6]byte, err error) {
	if len(b) != len(mac) {
		return mac, fmt.Errorf("mac: %d bytes, want %d", len(b), len(mac))
	}
	copy(mac[:], b)
	if mac == [6]byte{} || mac[0]&1 != 0 {
		return mac, fmt.Errorf("mac: %x: want a unicast address", mac)
	}
	return mac, nil
}

// namedPorts returns the ports sorted, with names in lower case. The result does not alias
// the event.
func namedPorts(ports []*eventpb.NamedPort) ([]NamedPort, error) {
	if len(ports) == 0 {
		return nil, nil
	}
	if len(ports) > MaxNamedPorts {
		return nil, fmt.Errorf("named_ports: got %d, at most %d are allowed", len(ports), MaxNamedPorts)
	}
	out := make([]NamedPort, len(ports))
	for i, p := range ports {
		if err := policy.CheckPortName(p.GetName()); err != nil {
			return nil, fmt.Errorf("named_ports[%d].name: %w", i, err)
		}
		switch p.GetProtocol() {
		case uint32(policy.ProtoTCP), uint32(policy.ProtoUDP), uint32(policy.ProtoSCTP):
		default:
			return nil, fmt.Errorf("named_ports[%d].protocol: %d: want 6 (TCP), 17 (UDP) or 132 (SCTP)", i, p.GetProtocol())
		}
		if p.GetPort() == 0 || p.GetPort() > 65535 {
			return nil, fmt.Errorf("named_ports[%d].port: %d: want 1 to 65535", i, p.GetPort())
		}
		out[i] = NamedPort{strings.Clone(strings.ToLower(p.Name)), uint8(p.Protocol), uint16(p.Port)}
	}
	slices.SortFunc(out, func(a, b NamedPort) int {
		return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.Protocol, b.Protocol))
	})
	for i := 1; i < len(out); i++ {
		if out[i].Name == out[i-1].Name && out[i].Protocol == out[i-1].Protocol {
			return nil, fmt.Errorf("named_ports: %q is given twice for protocol %d", out[i].Name, out[i].Protocol)
		}
	}
	return out, nil
}

func checkText(s string, most int, slash bool) error {
	if len(s) > most {
		return fmt.Errorf("%d bytes, at most %d are allowed", len(s), most)
	}
	for _, r := range s {
		if !unicode.IsPrint(r) || r == ' ' || r == '/' && !slash {
			return fmt.Errorf("%q: the character %q is not allowed", s, r)
		}
	}
	return nil
}

// nodeRow checks a NodeJoined, except for its key, and makes the node's row. exact says that [CorrectionExactPeers]
// holds.
func nodeRow(j *eventpb.NodeJoined, exact bool) (Node, error) {
	addresses, cidrs := j.GetAddresses(), j.GetEndpointCidrs()
	n := Node{
		Name: j.GetName(), KubeAPIServer: j.GetKubeApiserver(), AuditMode: j.GetPolicyAuditMode(),
		ServerID: j.GetServerId(), PeerAddress: j.GetPeerAddress(), Version: j.GetVersion(), Zone: j.GetZone(), Worker: j.GetWorker(), Labels: j.GetLabels(), Native: j.GetNative(),
		Enforcement: Enforcement(j.GetEnablePolicy()), LBMode: j.GetLbMode(), Settings: j.GetSettings(),
	}
	if err := cmp.Or(n.Enforcement.check(), vip.CheckLBMode(n.LBMode), checkSettings(n.Settings)); err != nil {
		return Node{}, err
	}
	if err := checkLabels(n.Labels, maxLabels); err != nil {
		return Node{}, err
	}
	if err := policy.CheckName(n.Name); err != nil {
		return Node{}, err
	}
	for _, f := range []struct {
		name, value string
		most        int
	}{{"server_id", n.ServerID, maxNodeText}, {"peer_address", n.PeerAddress, maxHostPort}, {"version", n.Version, maxNodeText}, {"zone", n.Zone, maxNodeText}} {
		if err := checkText(f.value, f.most, false); err != nil {
			return Node{}, fmt.Errorf("%s: %w", f.name, err)
		}
	}
	if len(addresses) > maxNodeAddresses {
		return Node{}, fmt.Errorf("addresses: got %d, at most %d are allowed", len(addresses), maxNodeAddresses)
	}
	if len(cidrs) > maxNodeCIDRs {
		return Node{}, fmt.Errorf("endpoint_cidrs: got %d, at most %d are allowed", len(cidrs), maxNodeCIDRs)
	}
	for i, b := range addresses {
		a, err := parseAddr(b)
		if err != nil {
			return Node{}, fmt.Errorf("addresses[%d]: %w", i, err)
		}
		if slices.Contains(n.Addresses, a) {
			return Node{}, fmt.Errorf("addresses[%d]: %s is given twice", i, a)
		}
		n.Addresses = append(n.Addresses, a)
	}
	if err := n.setTunnelAddresses(j.GetTunnelAddresses()); err != nil {
		return Node{}, err
	}
	if err := n.setLocalAddresses(j.GetLocalAddresses(), exact); err != nil {
		return Node{}, err
	}
	var err error
	if n.Gateways, err = parseAddrs(j.GetGateways(), maxGateways); err != nil {
		return Node{}, fmt.Errorf("gateways%w", err)
	}
	for i, s := range cidrs {
		p, err := rangeOf(s)
		if err != nil {
			return Node{}, fmt.Errorf("endpoint_cidrs[%d]: %w", i, err)
		}
		if slices.ContainsFunc(n.EndpointCIDRs, p.Overlaps) {
			return Node{}, fmt.Errorf("endpoint_cidrs[%d]: %s overlaps an earlier one", i, p)
		}
		n.EndpointCIDRs = append(n.EndpointCIDRs, p)
	}
	return n, nil
}

// Limits of [Node.Settings].
const (
	maxNodeSettings = 64
	maxSettingText  = 256
)

func checkSettings(settings []string) error {
	if len(settings) > maxNodeSettings {
		return fmt.Errorf("settings: got %d, at most %d are allowed", len(settings), maxNodeSettings)
	}
	for i, s := range settings {
		if err := checkText(s, maxSettingText, true); err != nil {
			return fmt.Errorf("settings[%d]: %w", i, err)
		}
	}
	return nil
}

// rangeOf parses a range of endpoint addresses.
func rangeOf(text string) (netip.Prefix, error) {
	p, err := netip.ParsePrefix(text)
	if err == nil && (p != p.Masked() || p.Addr().Is4In6()) {
		err = fmt.Errorf("%s: the bits after the prefix must be zero, as in %s", p, p.Masked())
	}
	return p, err
}

// MaxLocalAddresses is the limit for [Node.LocalAddresses] without [CorrectionExactPeers], and
// MaxExactLocalAddresses the limit with it.
const (
	MaxLocalAddresses      = 256
	MaxExactLocalAddresses = 16384
)

func (n *Node) setLocalAddresses(addresses [][]byte, exact bool) error {
	most := MaxLocalAddresses
	if exact {
		most = MaxExactLocalAddresses
	}
	if len(addresses) > most {
		return fmt.Errorf("local_addresses: got %d, at most %d are allowed", len(addresses), most)
	}
	given := make(map[netip.Addr]bool, len(addresses))
	for i, b := range addresses {
		a, _ := netip.AddrFromSlice(b)
		if !exact || !a.Is6() || a.Is4In6() || !a.IsLinkLocalUnicast() {
			if _, err := parseAddr(b); err != nil {
				return fmt.Errorf("local_addresses[%d]: %w", i, err)
			}
		}
		if given[a] {
			return fmt.Errorf("local_addresses[%d]: %s is given twice", i, a)
		}
		given[a], n.LocalAddresses = true, append(n.LocalAddresses, a)
	}
	return nil
}

// setTunnelAddresses sets the addresses at which a node receives tunnel packets. They must be among
// the node's own addresses.
func (n *Node) setTunnelAddresses(addresses [][]byte) error {
	for i, b := range addresses {
		a, err := parseAddr(b)
		if err != nil {
			return fmt.Errorf("tunnel_addresses[%d]: %w", i, err)
		}
		if !slices.Contains(n.Addresses, a) {
			return fmt.Errorf("tunnel_addresses[%d]: %s is not one of the node's addresses", i, a)
		}
		if slices.ContainsFunc(n.TunnelAddresses, func(b netip.Addr) bool { return a.Is4() == b.Is4() }) {
			return fmt.Errorf("tunnel_addresses[%d]: %s is the second one of its family", i, a)
		}
		n.TunnelAddresses = append(n.TunnelAddresses, a)
	}
	return nil
}
