// Package cni tests the real binary as a CNI plugin, with the library that container runtimes use.
package cni

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/containernetworking/cni/libcni"
	"github.com/containernetworking/cni/pkg/types"
	current "github.com/containernetworking/cni/pkg/types/100"

	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testns"
)

// patience is how long to wait for something that must happen, on a busy machine.
const patience = 2 * time.Minute

// runtime is a container runtime on a machine with an agent.
type runtime struct {
	*testcluster.Kit
	*libcni.CNIConfig
	machine *testcluster.Machine
	conf    string // folder with the configurations
	list    *libcni.NetworkConfigList
}

func newRuntime(t *testing.T, flags ...string) *runtime {
	t.Helper()
	dir := t.TempDir()
	r := &runtime{Kit: testcluster.NewKit(t), conf: filepath.Join(dir, "net.d")}
	r.Patience = patience
	r.machine = r.AddMachine("n1")
	plugins := filepath.Join(dir, "bin")
	other := filepath.Join(r.conf, "10-other.conflist")
	r.Must(os.Mkdir(r.conf, 0o755), os.WriteFile(other, []byte("{}"), 0o600))
	r.Must(r.machine.Start(append(flags, "--cni", "--cni-conf-dir", r.conf, "--cni-bin-dir", plugins, "--cni-version", "1.1.0", "--dns-proxy", "off", "--cluster-address", "off")...))
	r.wait("the other network's configuration to be put aside", func() error { _, err := os.Stat(other + ".varve_bak"); return err })
	files, err := libcni.ConfFiles(r.conf, []string{".conflist", ".conf", ".json"})
	if err != nil || len(files) != 1 {
		t.Fatalf("a runtime finds %v, %v", files, err)
	}
	r.list, err = libcni.ConfListFromFile(files[0])
	r.Must(err)
	r.CNIConfig = libcni.NewCNIConfigWithCacheDir([]string{plugins}, filepath.Join(dir, "cache"), nil)
	return r
}

func (r *runtime) wait(what string, try func() error) {
	r.Helper()
	ctx, cancel := context.WithTimeout(r.Context(), patience)
	defer cancel()
	for t := time.NewTicker(10 * time.Millisecond); ; {
		err := try()
		if err == nil {
			return
		}
		select {
		case <-r.machine.Agent.Ended:
			r.Fatalf("the agent has ended:\n%s", r.machine.Agent.Log())
		case <-ctx.Done():
			r.Fatalf("waited in vain for %s: %v\n%s", what, err, r.machine.Agent.Log())
		case <-t.C:
		}
	}
}

// container is a container that the runtime has made for a pod.
type container struct {
	*libcni.RuntimeConf
	space *testns.NS
}

func (r *runtime) container(id, pod string) container {
	r.Helper()
	ns := r.NewNS("cni-" + id)
	return container{&libcni.RuntimeConf{
		ContainerID: id, NetNS: ns.Path(), IfName: "eth0", Args: [][2]string{{"IgnoreUnknown", "1"}, {"K8S_POD_NAMESPACE", "shop"}, {"K8S_POD_NAME", pod}},
	}, ns}
}

// add connects a container and returns its addresses.
func (r *runtime) add(list *libcni.NetworkConfigList, c container) (addresses []string) {
	r.Helper()
	told, err := r.AddNetworkList(r.Context(), list, c.RuntimeConf)
	if err != nil {
		r.Fatalf("ADD %s: %v\n%s", c.ContainerID, err, r.machine.Agent.Log())
	}
	if told.Version() != list.CNIVersion {
		r.Errorf("a configuration of version %s was answered in %s", list.CNIVersion, told.Version())
	}
	result, err := current.NewResultFromResult(told)
	if err != nil || len(result.IPs) != 2 {
		r.Fatalf("ADD %s: %v, %v", c.ContainerID, told, err)
	}
	for _, ip := range result.IPs {
		addresses = append(addresses, ip.Address.IP.String())
	}
	return addresses
}

// code returns the code of a plugin's error; 0 if there is no error.
func (r *runtime) code(err error) uint {
	r.Helper()
	var told *types.Error
	if err != nil && !errors.As(err, &told) {
		r.Fatalf("%v is no error of CNI", err)
	}
	if told == nil {
		return 0
	}
	return told.Code
}

func (r *runtime) endpoints() string {
	r.Helper()
	out, err := r.machine.Varve(r.Context(), "endpoint", "list")
	r.Must(err)
	return out
}

func TestRuntime(t *testing.T) {
	t.Parallel()
	r := newRuntime(t)
	ctx := t.Context()
	r.wait("STATUS to pass", func() error { return r.GetStatusNetworkList(ctx, r.list) })
	web, client := r.container("aaa", "web"), r.container("bbb", "client")
	addresses := r.add(r.list, web)
	r.add(r.list, client)
	if again := r.add(r.list, web); !slices.Equal(again, addresses) {
		t.Errorf("a repeated ADD gives %v, the first gave %v", again, addresses)
	}
	for _, ip := range addresses {
		if err := client.space.Ping(netip.MustParseAddr(ip), time.Minute); err != nil {
			t.Errorf("no answer from %s: %v", ip, err)
		}
	}
	if err := r.CheckNetworkList(ctx, r.list, web.RuntimeConf); err != nil {
		t.Errorf("CHECK: %v", err)
	}

	// The runtime connects the pod's new container before it removes the old one.
	next := r.container("ccc", "web")
	r.add(r.list, next)
	if err := errors.Join(r.DelNetworkList(ctx, r.list, web.RuntimeConf), r.DelNetworkList(ctx, r.list, web.RuntimeConf)); err != nil {
		t.Errorf("DEL: %v", err)
	}
	if err := r.CheckNetworkList(ctx, r.list, next.RuntimeConf); err != nil {
		t.Errorf("the DEL of one container took another's network: %v", err)
	}

	if _, err := r.machine.Varve(ctx, "endpoint", "add", "mine", "--netns", web.space.Path()); err != nil {
		t.Fatal(err)
	}
	// A runtime that has lost its cache passes only what it still knows.
	fresh := libcni.NewCNIConfigWithCacheDir(r.Path, t.TempDir(), nil)
	if err := fresh.GCNetworkList(ctx, r.list, &libcni.GCArgs{ValidAttachments: []types.GCAttachment{{ContainerID: "ccc", IfName: "eth0"}}}); err != nil {
		t.Errorf("GC: %v", err)
	}
	if left := r.endpoints(); strings.Contains(left, "client") || !strings.Contains(left, "web") || !strings.Contains(left, "mine") {
		t.Errorf("GC left\n%s", left)
	}

	for i, version := range []string{"0.3.1", "0.4.0", "1.0.0"} {
		list, err := libcni.ConfListFromBytes([]byte(strings.Replace(string(r.list.Bytes), `"1.1.0"`, `"`+version+`"`, 1)))
		r.Must(err)
		old := r.container(fmt.Sprintf("old%d", i), "old")
		r.add(list, old)
		if err := r.DelNetworkList(ctx, list, old.RuntimeConf); err != nil {
			t.Errorf("DEL by version %s: %v", version, err)
		}
	}

	r.machine.Agent.Kill()
	if code := r.code(r.GetStatusNetworkList(ctx, r.list)); code != types.ErrPluginNotAvailable {
		t.Errorf("STATUS without an agent has code %d", code)
	}
	_, err := r.AddNetworkList(ctx, r.list, r.container("ddd", "late").RuntimeConf)
	if code := r.code(err); code != types.ErrTryAgainLater {
		t.Errorf("ADD without an agent has code %d: %v", code, err)
	}
	if out, err := next.space.Output(ctx, "ip", "route", "get", "192.0.2.1"); err != nil || !strings.Contains(out, "eth0") {
		t.Errorf("the container's route: %s, %v", out, err)
	}
}
