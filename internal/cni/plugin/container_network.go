package plugin

// This file reads the interfaces and routes in a container's network namespace, for the CNI plugins.

import (
	"errors"
	"fmt"
	"net"
	"slices"

	"github.com/containernetworking/cni/pkg/ns"
	"github.com/containernetworking/cni/pkg/types"
	current "github.com/containernetworking/cni/pkg/types/100"
	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"
)

// containerNetwork is the open network namespace of a container.
type containerNetwork struct{ *netlink.Handle }

// openContainerNetwork opens the namespace at path, which is the value of CNI_NETNS. Its errors are those of CNI. The caller must
// call Close.
func openContainerNetwork(path string) (containerNetwork, error) {
	invalid := func(problem any) error {
		return types.NewError(types.ErrInvalidEnvironmentVariables,
			fmt.Sprintf("CNI_NETNS: %s: %v; give the path of the container's network namespace", path, problem), "")
	}
	file, err := netns.GetFromPath(path)
	if err != nil {
		return containerNetwork{}, invalid(err)
	}
	defer file.Close()
	own, unknown := ns.CheckNetNS(path)
	if unknown != nil {
		return containerNetwork{}, unknown
	}
	if own {
		return containerNetwork{}, invalid("is the namespace of the node")
	}
	h, err := netlink.NewHandleAt(file, unix.NETLINK_ROUTE)
	if err != nil {
		return containerNetwork{}, invalid(err)
	}
	return containerNetwork{h}, nil
}

// Has reports whether the container has an interface of this name.
func (n containerNetwork) Has(name string) bool {
	_, err := n.LinkByName(name)
	return err == nil
}

// OtherDefault returns the name of an interface other than name that has a default route for IPv4 and is thus the
// container's way out, or "".
func (n containerNetwork) OtherDefault(name string) string {
	routes, _ := n.RouteList(nil, netlink.FAMILY_V4) // the agent looks again, and reports errors
	for _, r := range routes {
		if !isDefault(r) {
			continue
		}
		if l, err := n.LinkByIndex(r.LinkIndex); err == nil && l.Attrs().Name != name { // else it was just removed
			return l.Attrs().Name
		}
	}
	return ""
}

// MTU returns the length of the longest packet that the container sends through an interface. Its default route has a smaller
// MTU than the interface if the agent has lowered the MTU while the container ran.
func (n containerNetwork) MTU(link netlink.Link) int {
	routes, _ := n.RouteList(link, netlink.FAMILY_ALL) // without them, the interface's MTU is the best answer
	mtu := link.Attrs().MTU
	for _, r := range routes {
		if isDefault(r) && r.MTU != 0 {
			mtu = min(mtu, r.MTU)
		}
	}
	return mtu
}

func isDefault(r netlink.Route) bool {
	if r.Dst == nil {
		return true
	}
	bits, _ := r.Dst.Mask.Size()
	return bits == 0
}

// interfaceIndex returns the place of a container's interface in a result, or -1.
func interfaceIndex(result *current.Result, name string) int {
	return slices.IndexFunc(result.Interfaces, func(i *current.Interface) bool { return i.Name == name && i.Sandbox != "" })
}

// interfaceAddresses returns the addresses that a result gives to a container's interface.
func interfaceAddresses(result *current.Result, name string) (ips []*current.IPConfig) {
	for _, ip := range result.IPs {
		if ip.Interface == nil || *ip.Interface == interfaceIndex(result, name) {
			ips = append(ips, ip)
		}
	}
	return ips
}

// Compare returns an error unless the interface is up, and has the MAC address, the addresses and the default routes
// that the result gives to it.
func (n containerNetwork) Compare(result *current.Result, name string) error {
	link, err := n.LinkByName(name)
	if err != nil {
		return fmt.Errorf("interface %s: %w", name, err)
	}
	if link.Attrs().Flags&net.FlagUp == 0 {
		return fmt.Errorf("interface %s is down", name)
	}
	i, has := interfaceIndex(result, name), link.Attrs().HardwareAddr.String()
	if i >= 0 && result.Interfaces[i].Mac != "" && result.Interfaces[i].Mac != has {
		return fmt.Errorf("interface %s has the MAC address %s, not %s", name, has, result.Interfaces[i].Mac)
	}
	addresses, err := n.AddrList(link, netlink.FAMILY_ALL)
	routes, routesErr := n.RouteList(link, netlink.FAMILY_ALL)
	if err := errors.Join(err, routesErr); err != nil {
		return fmt.Errorf("interface %s: %w", name, err)
	}
	for _, ip := range interfaceAddresses(result, name) {
		want := ip.Address.IP //nolint:forbidigo // both libraries use net.IP
		if !slices.ContainsFunc(addresses, func(a netlink.Addr) bool { return a.IP.Equal(want) }) {
			return fmt.Errorf("interface %s does not have the address %s", name, want)
		}
		told := slices.ContainsFunc(result.Routes, func(r *types.Route) bool {
			return r.Dst.IP.IsUnspecified() && r.GW != nil && r.GW.Equal(ip.Gateway) //nolint:forbidigo // the library uses net.IP
		})
		serves := func(r netlink.Route) bool {
			return isDefault(r) && (r.Family == netlink.FAMILY_V4) == (ip.Gateway.To4() != nil)
		}
		if told && !slices.ContainsFunc(routes, serves) {
			return fmt.Errorf("interface %s has no default route via %s", name, ip.Gateway)
		}
	}
	return nil
}
