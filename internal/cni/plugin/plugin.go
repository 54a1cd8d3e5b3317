// Package plugin lets container runtimes connect their containers with varve. It has the CNI plugin, which a
// runtime starts for each container and which calls the node's agent. It also installs the plugin on a node.
//
// It implements the CNI specification, version 1.1.0 and all earlier ones.
package plugin

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/containernetworking/cni/pkg/skel"
	"github.com/containernetworking/cni/pkg/types"
	current "github.com/containernetworking/cni/pkg/types/100"

	"github.com/varve-net/varve/internal/x/cniconf"
	"github.com/varve-net/varve/internal/x/socket"
	"github.com/varve-net/varve/internal/x/timing"
)

// Plugin is the name of the plugin's program, and its type in configurations.
const Plugin = cniconf.Plugin

// How long the agent may take to answer. Runtimes wait longer: the kubelet two minutes, and four for an ADD.
const (
	addTimeout   = 90 * time.Second
	otherTimeout = 30 * time.Second
)

// ErrNoAddress is the error code if the node has no free address for a container. The specification lets
// plugins define codes from 100 on.
const ErrNoAddress uint = 101

// Run handles one call of a runtime, and returns the exit code. The runtime passes the call in the
// environment and on standard input.
func Run(ctx context.Context, about string) int {
	if filepath.Base(os.Args[0]) == Loopback {
		return serve(loopbackFuncs, about)
	}
	call := func(timeout time.Duration, f func(context.Context, *call) error) func(*skel.CmdArgs) error {
		return func(args *skel.CmdArgs) error {
			ctx, cancel := context.WithTimeout(ctx, timeout)
			defer cancel()
			c, err := newCall(args)
			if err != nil {
				return err
			}
			return f(ctx, c)
		}
	}
	return serve(skel.CNIFuncs{
		Add: call(addTimeout, add), Del: call(otherTimeout, del), Check: call(otherTimeout, check),
		GC: call(otherTimeout, collect), Status: call(otherTimeout, status),
	}, about)
}

// config is the plugin's part of the network configuration, with the fields that the runtime adds.
type config struct {
	types.PluginConf
	Socket string `json:"socket"` // path of the agent's socket
	// Routed tells whether other nodes can reach the containers that the earlier plugins have connected. It
	// is nil if there are no earlier plugins.
	Routed *bool `json:"routed"`
	// Attachments is ValidAttachments under the name that the specification 1.1.0 had at first.
	Attachments []types.GCAttachment `json:"cni.dev/attachments"`
	// Further data about the container, from CNI's conventions.
	Args struct {
		CNI struct {
			Labels []struct{ Key, Value string } `json:"labels"`
			IPs    []string                      `json:"ips"`
		} `json:"cni"`
	} `json:"args"`
	RuntimeConfig struct {
		IPs []string `json:"ips"`
		// Bandwidth has rates in bits a second. The fields for bursts are ignored, since runtimes
		// always give the highest number.
		Bandwidth struct {
			IngressRate uint64 `json:"ingressRate"`
			EgressRate  uint64 `json:"egressRate"`
		} `json:"bandwidth"`
		PortMappings []struct {
			HostIP        string `json:"hostIP"`
			Protocol      string `json:"protocol"`
			HostPort      uint32 `json:"hostPort"`
			ContainerPort uint32 `json:"containerPort"`
		} `json:"portMappings"`
	} `json:"runtimeConfig"`
}

// call is one call of a runtime.
type call struct {
	config
	cmd   *skel.CmdArgs
	args  map[string]string // CNI_ARGS
	agent agent
}

func newCall(args *skel.CmdArgs) (*call, error) {
	c := &call{cmd: args, args: map[string]string{}}
	if err := json.Unmarshal(args.StdinData, &c.config); err != nil {
		return nil, types.NewError(types.ErrDecodingFailure, "the network configuration cannot be read", err.Error())
	}
	for pair := range strings.SplitSeq(args.Args, ";") {
		key, value, _ := strings.Cut(pair, "=")
		c.args[key] = value
	}
	path, err := socket.Path(c.Socket)
	if err != nil {
		return nil, types.NewError(types.ErrInvalidNetworkConfig, "socket: "+err.Error(), "")
	}
	c.agent = agent{path}
	return c, nil
}

func (c *call) attachment() *attachment {
	return new(attachmentOf(c.Name, c.cmd.ContainerID, c.cmd.IfName))
}

func add(ctx context.Context, c *call) error {
	req := &addRequest{Netns: c.cmd.Netns, Attachment: c.attachment(), Labels: map[string]string{}, WorkloadUID: c.args["K8S_POD_UID"]}
	req.Namespace, req.Name = c.endpoint()
	for _, l := range c.Args.CNI.Labels {
		req.Labels[l.Key] = l.Value
	}
	if strings.Contains(c.cmd.IfName, "%") { // the kernel would put a number there
		return types.NewError(types.ErrInvalidEnvironmentVariables, fmt.Sprintf("CNI_IFNAME: %q; give a name without %%", c.cmd.IfName), "")
	}
	earlier, err := prevResult(&c.PluginConf)
	if err != nil {
		return err
	}
	inside, err := openContainerNetwork(c.cmd.Netns)
	if err != nil {
		return err
	}
	defer inside.Close()
	for _, p := range c.RuntimeConfig.PortMappings {
		req.HostPorts = append(req.HostPorts, hostPort{Address: p.HostIP, Protocol: p.Protocol, Port: p.HostPort, ContainerPort: p.ContainerPort})
	}
	if earlier != nil && (c.Routed != nil || inside.Has(c.cmd.IfName)) {
		return adopt(ctx, c, req)
	}
	if other := inside.OtherDefault(c.cmd.IfName); other != "" && c.args["K8S_POD_UID"] != "" {
		// The agent refuses this too, but only after it has waited for a pod with the endpoint's name.
		return types.NewError(types.ErrInvalidNetworkConfig, fmt.Sprintf("interface %s: the pod has a default route through %s; "+
			"varve must be its default network (clusterNetwork of Multus), not an additional one", c.cmd.IfName, other), "")
	}
	for _, ip := range c.wantedAddresses() {
		address, _, _ := strings.Cut(ip, "/") // only the address counts, not the prefix length
		req.Addresses = append(req.Addresses, address)
	}
	req.IngressBandwidth, req.EgressBandwidth = c.RuntimeConfig.Bandwidth.IngressRate, c.RuntimeConfig.Bandwidth.EgressRate
	resp, err := c.agent.add(ctx, req)
	if err != nil {
		return cniError(err, types.ErrTryAgainLater)
	}
	result, err := resultOf(resp, c.cmd.Netns)
	if err != nil {
		return err
	}
	result.DNS = c.DNS
	if link, err := inside.LinkByName(c.cmd.IfName); err == nil && c.CNIVersion == current.ImplementedSpecVersion {
		result.Interfaces[1].Mtu = inside.MTU(link)
	}
	return types.PrintResult(appendResult(earlier, result), c.CNIVersion)
}

// adopt applies policy to a container that the earlier plugins have connected. It gives the runtime the
// result of those plugins.
func adopt(ctx context.Context, c *call, req *addRequest) error {
	req.Adopt, req.Routed = true, c.Routed != nil && *c.Routed
	if _, err := c.agent.add(ctx, req); err != nil {
		return cniError(err, types.ErrTryAgainLater)
	}
	return types.PrintResult(c.PrevResult, c.CNIVersion)
}

// resultOf returns the CNI result for an endpoint, which the runtime and later plugins get.
func resultOf(resp *addResponse, netns string) (*current.Result, error) {
	e := resp.Endpoint
	result := &current.Result{
		CNIVersion: current.ImplementedSpecVersion,
		Interfaces: []*current.Interface{{Name: e.HostInterface}, {Name: e.ContainerInterface, Mac: e.MAC, Sandbox: netns}},
	}
	addresses := slices.DeleteFunc([]string{e.IPv4, e.IPv6}, func(a string) bool { return a == "" })
	if len(addresses) != len(resp.Gateways) {
		return nil, fmt.Errorf("the agent gave addresses %v and gateways %v", addresses, resp.Gateways)
	}
	for i := range addresses {
		own, err := netip.ParseAddr(addresses[i])
		if err != nil {
			return nil, err
		}
		gateway, err := netip.ParseAddr(resp.Gateways[i])
		if err != nil {
			return nil, err
		}
		bits := own.BitLen()
		result.IPs = append(result.IPs, &current.IPConfig{
			Interface: current.Int(1), Address: net.IPNet{IP: own.AsSlice(), Mask: net.CIDRMask(bits, bits)}, Gateway: gateway.AsSlice(),
		})
		result.Routes = append(result.Routes, &types.Route{Dst: net.IPNet{IP: make(net.IP, bits/8), Mask: net.CIDRMask(0, bits)}, GW: gateway.AsSlice()})
	}
	return result, nil
}

func del(ctx context.Context, c *call) error {
	release := func(network string) error {
		req := struct {
			Attachment *attachment `json:"attachment"`
		}{new(attachmentOf(network, c.cmd.ContainerID, c.cmd.IfName))}
		return c.agent.call(ctx, "EndpointService/Delete", req, nil)
	}
	err := release(c.Name)
	if failed := c.deleteEarlier(ctx, DefaultCacheDir, release); failed != nil { // an error would keep the pod from ending
		fmt.Fprintln(os.Stderr, Plugin+": the container's earlier network may keep its address or host ports:", failed)
	}
	if no := (agentError{}); c.Routed != nil && err != nil && !errors.As(err, &no) {
		return nil // the earlier plugins disconnect the container, and the agent notices that when it starts
	}
	return cniError(err, types.ErrTryAgainLater)
}

// repairTime is how long check waits for the agent to repair an interface. Runtimes take a failure as final.
const repairTime = 5 * time.Second

// check compares the result that the runtime got with the endpoint, and with the interface in the container.
func check(ctx context.Context, c *call) error {
	told, err := prevResult(&c.PluginConf)
	if err != nil {
		return err
	}
	if told == nil {
		return types.NewError(types.ErrInvalidNetworkConfig, "prevResult: missing; CHECK needs the result of ADD", "")
	}
	namespace, name := c.endpoint()
	var resp struct{ Endpoint endpoint }
	err = c.agent.call(ctx, "EndpointService/Get", map[string]string{"namespace": namespace, "name": name}, &resp)
	if no := (agentError{}); errors.As(err, &no) && no.Code == "not_found" {
		if c.Routed != nil {
			return nil // no endpoint: the container is on another bridge than flannel-master-device, or was released
		}
		return types.NewError(types.ErrUnknownContainer, no.Message, "")
	}
	if err != nil {
		return cniError(err, types.ErrTryAgainLater)
	}
	e := resp.Endpoint
	if e.Attachment != *c.attachment() {
		return types.NewError(types.ErrUnknownContainer, fmt.Sprintf("endpoint %s/%s belongs to another container", e.Namespace, e.Name), "")
	}
	if e.State != "ready" {
		return types.NewError(types.ErrInternal, fmt.Sprintf("endpoint %s/%s: %s", e.Namespace, e.Name, e.State), "")
	}
	if e.Adopted {
		return nil // the plugin that made the interface checks it
	}
	for _, ip := range interfaceAddresses(told, c.cmd.IfName) {
		if a := ip.Address.IP.String(); a != e.IPv4 && a != e.IPv6 {
			return types.NewError(types.ErrInternal, fmt.Sprintf("endpoint %s/%s does not have address %s", e.Namespace, e.Name, a), "")
		}
	}
	inside, err := openContainerNetwork(c.cmd.Netns)
	if err != nil {
		return err
	}
	defer inside.Close()
	ctx, cancel := context.WithTimeout(ctx, repairTime)
	defer cancel()
	for range timing.Every(ctx, 100*time.Millisecond) {
		if err = inside.Compare(told, c.cmd.IfName); err == nil {
			break
		}
	}
	return err
}

func collect(ctx context.Context, c *call) error {
	req := struct {
		Network string       `json:"network"`
		Keep    []attachment `json:"keep"`
	}{Network: shorten(c.Name), Keep: []attachment{}}
	for _, a := range slices.Concat(c.ValidAttachments, c.Attachments) {
		req.Keep = append(req.Keep, attachmentOf(c.Name, a.ContainerID, a.IfName))
	}
	return cniError(c.agent.call(ctx, "EndpointService/Collect", req, nil), types.ErrTryAgainLater)
}

// status fails if an ADD would fail: the agent does not answer, cannot write to the kernel, or has no address.
func status(ctx context.Context, c *call) error {
	var resp struct {
		Checks []struct {
			Name, Message string
			OK            bool
		}
	}
	if err := c.agent.call(ctx, "AgentService/Status", struct{}{}, &resp); err != nil {
		return types.NewError(types.ErrPluginNotAvailable, "varve's agent does not answer on this node, so containers cannot be connected at the moment", err.Error())
	}
	for _, check := range resp.Checks {
		if check.Name == "projection" && !check.OK || c.Routed == nil && strings.HasPrefix(check.Message, socket.NoAddress) {
			return types.NewError(types.ErrPluginNotAvailable, "varve cannot connect containers on this node: "+check.Message, "")
		}
	}
	return nil
}

// cniError returns the CNI error for an error of a call. unavailable is the code if the agent does not answer.
func cniError(err error, unavailable uint) error {
	if err == nil {
		return nil
	}
	var no agentError
	if !errors.As(err, &no) {
		return types.NewError(unavailable, "varve's agent does not answer on this node, so containers cannot be connected or disconnected at the moment", err.Error())
	}
	code := types.ErrInternal
	switch no.Code {
	case "unavailable", "deadline_exceeded", "canceled", "aborted":
		code = unavailable
	case "invalid_argument":
		code = types.ErrInvalidNetworkConfig
	case "resource_exhausted":
		code = ErrNoAddress
	}
	return types.NewError(code, no.Message, "")
}
