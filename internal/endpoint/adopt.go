package endpoint

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/component"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/log/eventpb"
)

// This file adopts containers that other networks have connected, also those that start later.

// existingEvery is how often the agent asks the container runtimes for their containers.
const existingEvery = 10 * time.Second

// AdopterConfig says where containers are found.
type AdopterConfig struct {
	Node string
	// Pods returns the running pods of a node by their addresses; nil: the container runtimes are asked.
	Pods func(ctx context.Context, node string) (map[netip.Addr]*eventpb.WorkloadSet, error)
	// Routed says that all nodes can reach the containers' addresses. That is always so for pods.
	Routed    bool
	View      func() fsm.View
	Endpoints *Manager
	Kernel    interface {
		ContainerInterfaces(ctx context.Context, netns string) (map[string]string, error)
		FindInterface(ctx context.Context, netns, containerName string) (datapath.InterfaceSpec, error)
	}
	Logger *slog.Logger
}

// NewAdopter returns the part.
func NewAdopter(c AdopterConfig) component.Component {
	return &adopter{AdopterConfig: c, seen: map[string]bool{}}
}

type adopter struct {
	AdopterConfig
	// seen has the interfaces that were adopted once, by network namespace and interface on the host. If one
	// is no longer an endpoint, somebody has released it, and it stays released until the agent restarts.
	seen map[string]bool
	// present has the interfaces that the last round found. Several containers may share an interface.
	present map[string]bool
	// failed has the errors of this round, and failedBefore those of the round before, by container.
	failed, failedBefore map[string]string
}

func (x *adopter) Run(ctx context.Context) error {
	for range timing.Every(ctx, existingEvery) {
		x.round(ctx)
	}
	return nil
}

// warnOnce logs once that a container cannot be adopted.
func (x *adopter) warnOnce(ctx context.Context, about string, err error) {
	if err == nil || ctx.Err() != nil {
		return
	}
	logged := x.failed[about] == err.Error() || x.failedBefore[about] == err.Error()
	if x.failed[about] = err.Error(); !logged {
		x.Logger.Warn("a container is not adopted", "container", about, "error", err)
	}
}

func (x *adopter) round(ctx context.Context) {
	x.present, x.failed, x.failedBefore = map[string]bool{}, map[string]string{}, x.failed
	for _, e := range x.Endpoints.Local() {
		key := e.NetnsID + e.HostInterface
		x.present[key], x.seen[key] = true, true
	}
	list := ListContainers
	if x.Pods != nil {
		list = x.pods
	}
	found, err := list(ctx)
	x.warnOnce(ctx, "list of containers", err)
	complete := err == nil
	type adoption struct {
		key  string
		of   Container
		spec Spec
	}
	var all []adoption
	for _, c := range found {
		interfaces, err := x.Kernel.ContainerInterfaces(ctx, c.Netns)
		id, gone := datapath.NetnsID(c.Netns)
		if gone != nil {
			continue
		}
		if err != nil { // its interfaces may still exist
			for key := range x.seen {
				x.present[key] = x.present[key] || strings.HasPrefix(key, id)
			}
			continue
		}
		for _, name := range slices.Sorted(maps.Keys(interfaces)) {
			key := id + interfaces[name]
			if x.present[key] = true; x.seen[key] {
				continue
			}
			spec := Spec{
				Ref: endpointFor(x.View(), x.Node, c, name), Labels: c.Labels, Netns: c.Netns, ContainerInterface: name, WorkloadUID: c.PodUID, Adopt: true,
				Routed:     x.Pods != nil || x.Routed,
				RecordOnly: true,
			}
			if x.add(ctx, c, spec) {
				all = append(all, adoption{key, c, spec})
			}
		}
	}
	// Policies select containers by labels. So the kernel must know all containers before policy applies to the first
	// one. This loop goes in reverse order, so its first Add waits for the newest event, and so for all containers.
	for _, a := range slices.Backward(all) {
		a.spec.RecordOnly = false
		if x.seen[a.key] = x.add(ctx, a.of, a.spec); x.seen[a.key] {
			x.Logger.Info("adopted a container", "runtime", a.of.Runtime, "container", a.of.Name, "interface", a.spec.ContainerInterface, "endpoint", a.spec.Ref)
		}
	}
	if complete {
		maps.DeleteFunc(x.seen, func(key string, _ bool) bool { return !x.present[key] })
	}
}

// add adopts one interface of a container, if it should be adopted.
func (x *adopter) add(ctx context.Context, c Container, spec Spec) bool {
	_, _, err := x.Endpoints.Add(ctx, "agent:"+x.Node, spec)
	if errors.Is(err, ErrOtherBridge) {
		return false
	}
	x.warnOnce(ctx, c.Runtime+" "+c.Name, err)
	return err == nil
}

// PodNamespaces is the folder with the network namespaces of containerd's and CRI-O's pods.
const PodNamespaces = "/var/run/netns"

// pods returns the pods of this node that other networks have connected. If the agent itself runs in a pod,
// it cannot call a runtime's commands. So it finds a pod's network namespace by the pod's address.
func (x *adopter) pods(ctx context.Context) (found []Container, err error) {
	files, err := filepath.Glob(filepath.Join(PodNamespaces, "*"))
	if err != nil {
		return nil, err
	}
	at := map[netip.Addr]string{}
	for _, file := range files {
		s, err := x.Kernel.FindInterface(ctx, file, "")
		id, gone := datapath.NetnsID(file)
		if err != nil || gone != nil {
			continue
		}
		if x.present[id+s.HostName] = true; !x.seen[id+s.HostName] {
			at[s.IPv4], at[s.IPv6] = file, file
		}
	}
	if len(at) == 0 {
		return nil, nil
	}
	pods, err := x.Pods(ctx, x.Node)
	for address, w := range pods {
		if file := at[address]; file != "" {
			found = append(found, Container{Runtime: "pod", Namespace: w.Ref.Namespace, Name: w.Ref.Name, Netns: file, PodUID: w.Uid})
		}
	}
	return found, err
}

// endpointFor returns the endpoint's name for an interface of a container. This is the container's name,
// unless another existing endpoint has it: containers of other nodes, or of another runtime on this node, may
// have the same name.
func endpointFor(view fsm.View, node string, c Container, name string) fsm.EndpointRef {
	ref := fsm.EndpointRef{Namespace: cmp.Or(c.Namespace, DefaultNamespace), Name: c.Name}
	if name != "eth0" {
		ref.Name += "." + strings.ToLower(name)
	}
	if c.PodUID != "" {
		return ref // names of pods are unique
	}
	own := ref.Name + "-" + strings.ToLower(node)
	for i := 1; ; i++ {
		e, taken := view.Endpoint(ref)
		if !taken || e.Node == node && !ContainerExists(e) {
			return ref
		}
		if ref.Name = own; i > 1 {
			ref.Name = fmt.Sprint(own, "-", i)
		}
	}
}
