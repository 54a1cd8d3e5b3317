package plugin

import (
	"encoding/json"
	"errors"
	"net"

	"github.com/containernetworking/cni/pkg/skel"
	"github.com/containernetworking/cni/pkg/types"
	current "github.com/containernetworking/cni/pkg/types/100"
	"github.com/vishvananda/netlink"
)

// Loopback is the name of the plugin that sets a container's loopback interface up. containerd calls it for
// every pod. [Run] is that plugin if the program has this name.
const Loopback = "loopback"

const loopbackInterface = "lo"

var loopbackFuncs = skel.CNIFuncs{
	Add: withLoopback(addLoopback),
	Check: withLoopback(func(_ *skel.CmdArgs, _ containerNetwork, lo netlink.Link) error {
		if lo.Attrs().Flags&net.FlagUp == 0 {
			return errors.New("the loopback interface is down")
		}
		return nil
	}),
	Del: func(args *skel.CmdArgs) error {
		// The namespace may be gone already.
		_ = withLoopback(func(_ *skel.CmdArgs, n containerNetwork, lo netlink.Link) error { return n.LinkSetDown(lo) })(args) // DEL must succeed
		return nil
	},
}

func withLoopback(f func(*skel.CmdArgs, containerNetwork, netlink.Link) error) func(*skel.CmdArgs) error {
	return func(args *skel.CmdArgs) error {
		n, err := openContainerNetwork(args.Netns)
		if err != nil {
			return err
		}
		defer n.Close()
		lo, err := n.LinkByName(loopbackInterface)
		if err != nil {
			return err
		}
		return f(args, n, lo)
	}
}

func addLoopback(args *skel.CmdArgs, n containerNetwork, lo netlink.Link) error {
	var conf types.PluginConf
	if err := json.Unmarshal(args.StdinData, &conf); err != nil {
		return types.NewError(types.ErrDecodingFailure, "the network configuration cannot be read", err.Error())
	}
	earlier, err := prevResult(&conf)
	if err != nil {
		return err
	}
	if err := n.LinkSetUp(lo); err != nil {
		return err
	}
	if earlier != nil { // later plugins would take our addresses for those of the container
		return types.PrintResult(earlier, conf.CNIVersion)
	}
	addresses, err := n.AddrList(lo, netlink.FAMILY_ALL)
	if err != nil {
		return err
	}
	result := &current.Result{
		CNIVersion: current.ImplementedSpecVersion,
		Interfaces: []*current.Interface{{Name: loopbackInterface, Sandbox: args.Netns}},
	}
	for _, a := range addresses {
		result.IPs = append(result.IPs, &current.IPConfig{Interface: current.Int(0), Address: *a.IPNet})
	}
	return types.PrintResult(result, conf.CNIVersion)
}
