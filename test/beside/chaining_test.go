package beside

import (
	"context"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/containernetworking/cni/libcni"
	current "github.com/containernetworking/cni/pkg/types/100"
)

// packaged is the folder where Debian installs the standard CNI plugins.
const packaged = "/usr/lib/cni"

// With chaining, containers must keep the addresses from the standard plugins, and varve's policy must apply
// from their first packet on.
func TestChaining(t *testing.T) {
	t.Parallel()
	h := newHost(t)
	conf, plugins := filepath.Join(h.node.Dir, "net.d"), filepath.Join(h.node.Dir, "cni")
	h.Must(os.Mkdir(conf, 0o755))
	h.start("--dns-proxy", "off", "--cni-chaining-mode", "generic-veth", "--cni-conf-dir", conf, "--cni-bin-dir", plugins)
	h.policy("web", allowClient)
	for i, plugin := range []string{`"type": "bridge", "bridge": "cni0", "isGateway": true`, `"type": "ptp"`} {
		subnet := fmt.Sprintf("10.88.%d.0/24", i)
		text := fmt.Sprintf(`{"cniVersion": "1.0.0", "name": "net%d", "plugins": [{%s, "ipam": {"type": "host-local", "dataDir": %q, "subnet": %q, "routes": [{"dst": "0.0.0.0/0"}]}}]}`,
			i, plugin, filepath.Join(h.node.Dir, "ipam"), subnet)
		h.Must(os.WriteFile(filepath.Join(conf, "10-other.conflist"), []byte(text), 0o600))
		h.chained(fmt.Sprint("net", i), conf, plugins)
	}
}

// chained connects containers with the configuration that varve has written.
func (h *host) chained(network, conf, plugins string) {
	h.Helper()
	var list *libcni.NetworkConfigList
	for end := time.Now().Add(patience); list == nil || list.Name != network; time.Sleep(10 * time.Millisecond) {
		list, _ = libcni.ConfListFromFile(filepath.Join(conf, "05-varve.conflist"))
		if time.Now().After(end) {
			h.Fatalf("there is no configuration of %s with varve:\n%s", network, h.node.Agent.Log())
		}
	}
	runtime := libcni.NewCNIConfigWithCacheDir([]string{plugins, packaged}, filepath.Join(h.node.Dir, "cache"), nil)
	var confs []*libcni.RuntimeConf
	connect := func(name string) *container {
		ns := h.NewNS("beside-" + network + name)
		c := &libcni.RuntimeConf{ContainerID: network + name, NetNS: ns.Path(), IfName: "eth0", Args: [][2]string{{"IgnoreUnknown", "1"}, {"K8S_POD_NAMESPACE", "default"}, {"K8S_POD_NAME", name}}}
		confs = append(confs, c)
		list, err := libcni.ConfListFromBytes([]byte(strings.Replace(string(list.Bytes), `"type": "varve-cni"`, `"type": "varve-cni", "args": {"cni": {"labels": [{"key": "app", "value": "`+name+`"}]}}`, 1)))
		h.Must(err)
		var result *current.Result
		// Plugins work in the network namespace of the process that starts them.
		err = h.node.NS.Do(func() error {
			told, err := runtime.AddNetworkList(context.Background(), list, c)
			if err == nil {
				result, err = current.NewResultFromResult(told)
			}
			return err
		})
		if err != nil || len(result.IPs) != 1 {
			h.Fatalf("ADD %s to %s: %v, %v\n%s", name, network, result, err, h.node.Agent.Log())
		}
		addr, _ := netip.AddrFromSlice(result.IPs[0].Address.IP)
		out := &container{ns, name, addr.Unmap()}
		h.Echo(ns, 80, out.addr)
		return out
	}
	web, client, other := connect("web"), connect("client"), connect("other")
	h.reaches(network+": client", client.NS, web.addr, true)
	h.reaches(network+": other", other.NS, web.addr, false)
	h.reaches(network+": the host", h.node.NS, web.addr, true)
	h.Varve(h.node, "endpoint", "release", "client")
	for _, c := range confs {
		// CRI-O calls CHECK after each ADD. That must also work for a container without policy.
		if err := h.node.NS.Do(func() error { return runtime.CheckNetworkList(context.Background(), list, c) }); err != nil {
			h.Errorf("CHECK %s: %v", c.ContainerID, err)
		}
		if err := h.node.NS.Do(func() error { return runtime.DelNetworkList(context.Background(), list, c) }); err != nil {
			h.Errorf("DEL %s: %v", c.ContainerID, err)
		}
	}
	if left := h.Varve(h.node, "endpoint", "list"); !strings.Contains(left, "no endpoints") {
		h.Errorf("%s: after DEL there is\n%s", network, left)
	}
}
