package matrix

import (
	"context"
	"flag"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
	"sigs.k8s.io/yaml"

	"github.com/varve-net/varve/internal/testkit/testns"
)

var profileName = flag.String("profile", "",
	"run all chosen combinations on this host of testdata/profiles.yaml, instead of a sample on each")

// profile describes the hosts of a topology. The zero value is a host as the kernel makes it.
type profile struct {
	Source  string   // where the settings come from
	Mode    value    // of the sample
	Nodes   []string // the nodes that are like this; empty: all
	Without []value  // values that such a host rules out
	// Sysctls are set before the agent starts. They are set again when it has made its interfaces, as udev and
	// `sysctl --system` do. As in sysctl.d(5), * stands for each interface and for "default", not for "all".
	Sysctls map[string]string
	// Before and After are shell commands for before the agent starts, and for when its containers run. $N is the
	// node's number.
	Before, After []string
	Flags         []string // of the agent; $DIR is a folder of the node
	// Mounts are made in the folder that --cgroup-root names. Of is cgroup (the node's), inner-cgroup or tmpfs.
	Mounts []struct{ At, Of string }

	network value // between the hosts; "": that of network_test.go
	// pluginTunnel gives the other plugin of the mode adopted a VXLAN tunnel of its own, as flannel has.
	pluginTunnel bool
}

func readProfiles(t *testing.T) (all map[string]profile) {
	text, err := os.ReadFile("testdata/profiles.yaml")
	if err == nil {
		err = yaml.UnmarshalStrict(text, &all)
	}
	if err != nil {
		t.Fatal(err)
	}
	return all
}

// of returns the profile of one node.
func (p profile) of(n *node) profile {
	if len(p.Nodes) > 0 && !slices.Contains(p.Nodes, n.Name) {
		return profile{}
	}
	return p
}

// hostSensitive are combinations whose packets pass the host's routing in unusual ways. Each sample has them.
func hostSensitive(mode value) []combination {
	return []combination{
		{mode, containerThere, address, httpRule, ingress, ipv4, tcp, short, ethernet},
		{mode, containerThere, address, httpRule, egress, ipv4, tcp, long, ethernet},
		{mode, containerHere, address, httpRule, ingress, ipv4, tcp, short, ethernet},
		{mode, containerHere, address, httpRule, ingress, ipv6, tcp, short, ethernet},
		{mode, containerHere, outsideAddress, dnsRule, egress, ipv4, udp, short, ethernet},
		{mode, outside, nodePortThere, httpRule, ingress, ipv4, tcp, short, ethernet},
		{mode, outside, nodePortThere, cidrRule, ingress, ipv4, udp, short, ethernet},
		{mode, containerThere, hostPort, allowRule, ingress, ipv4, udp, short, ethernet},
		{mode, hostHere, socketIP, allowRule, ingress, ipv4, tcp, short, ethernet},
	}
}

// TestProfiles runs a sample on each profile: the values of one cluster, each at least once.
func TestProfiles(t *testing.T) {
	t.Parallel()
	profiles := readProfiles(t)
	if _, ok := profiles[*profileName]; !ok && *profileName != "" {
		t.Fatalf("-profile: %s is not among %v", *profileName, slices.Sorted(maps.Keys(profiles)))
	}
	candidates, err := candidatesOf(shortFlows(), *only)
	if err != nil {
		t.Fatal(err)
	}
	for name, p := range profiles {
		if *profileName != "" && name != *profileName {
			continue
		}
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if p.Source == "" {
				t.Error("the profile names no source")
			}
			if *profileName == "" {
				p.Without = append(p.Without, otherCluster) // its agent would cost half as much again
			}
			possible := slices.DeleteFunc(slices.Clone(candidates), func(c combination) bool {
				return c.has(p.Without...) || (*profileName == "" && !c.has(p.Mode))
			})
			if *profileName == "" {
				runAll(t, p, cover(possible, 1, hostSensitive(p.Mode)...))
			} else {
				runAll(t, p, cover(possible, *strength, always...))
			}
		})
	}
}

// prepareHost does what the profile has for before the agent starts.
func (w *topology) prepareHost(n *node) {
	p := w.profile.of(n)
	w.setUp(n, p.Before)
	for _, f := range p.Flags {
		n.flags = append(n.flags, strings.ReplaceAll(f, "$DIR", n.Dir))
	}
	root := n.cgroup.Path()
	for _, m := range p.Mounts {
		root = filepath.Join(n.Dir, "mounts")
		w.mount(n, m.Of, filepath.Join(root, m.At))
	}
	n.flags = append(n.flags, "--cgroup-root", root)
}

func (w *topology) mount(n *node, of, at string) {
	source, flags := n.cgroup.Path(), uintptr(unix.MS_BIND)
	switch of {
	case "cgroup":
	case "inner-cgroup":
		source = filepath.Join(source, "inner")
		w.Must(os.Mkdir(source, 0o700))
		w.Cleanup(func() { w.Must(os.Remove(source)) })
	default:
		source, flags = of, 0
	}
	w.Must(os.MkdirAll(at, 0o700))
	w.Must(unix.Mount(source, at, of, flags, ""))
	w.Cleanup(func() { w.Must(unix.Unmount(at, unix.MNT_DETACH)) })
}

// changeHosts does what the profile has for later, and waits until the agents have repaired what they need.
func (w *topology) changeHosts() {
	for _, n := range w.nodes() {
		w.setUp(n, w.profile.of(n).After)
	}
	checked := map[*node]int64{}
	for range 3 { // the second check for drift that ends from now on has seen all changes
		for _, n := range w.nodes() {
			w.Eventually("a check for drift on "+n.Name, func(ctx context.Context) error {
				s, err := n.Status(ctx)
				if err != nil {
					return err
				}
				if drift := s.GetDrift(); drift.GetCheckedUnixNs() == checked[n] || len(drift.GetOpen()) > 0 {
					return fmt.Errorf("no new check has found all in order: %v", drift)
				}
				checked[n] = s.GetDrift().GetCheckedUnixNs()
				return nil
			})
		}
	}
	for _, n := range w.nodes() {
		w.Eventually("the status of "+n.Name, func(ctx context.Context) error {
			_, err := n.Varve(ctx, "status")
			return err
		})
	}
}

// setUp sets the profile's sysctls on a node, and runs commands there.
func (w *topology) setUp(n *node, commands []string) {
	w.Must(setSysctls(n.NS, w.profile.of(n).Sysctls))
	if len(commands) > 0 {
		w.Must(runScript(n.NS, fmt.Sprintf("N=%d\n%s", n.number, strings.Join(commands, "\n")), "sh", "-e"))
	}
}

// setSysctls sets sysctls in a namespace. Their names are as in [profile].
func setSysctls(ns *testns.NS, sysctls map[string]string) error {
	return ns.Do(func() error {
		for _, name := range slices.Sorted(maps.Keys(sysctls)) {
			files, err := filepath.Glob("/proc/sys/" + strings.ReplaceAll(name, ".", "/"))
			if err != nil || len(files) == 0 {
				return &os.PathError{Op: "sysctl", Path: name, Err: os.ErrNotExist}
			}
			for _, file := range files {
				if strings.Contains(name, "*") && strings.Contains(file, "/all/") {
					continue
				}
				if err := os.WriteFile(file, []byte(sysctls[name]), 0); err != nil {
					return err
				}
			}
		}
		return nil
	})
}
