package cni

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/containernetworking/cni/libcni"
	"github.com/containernetworking/cni/pkg/types"
	current "github.com/containernetworking/cni/pkg/types/100"
	"github.com/containernetworking/cni/pkg/version"
)

// answer is what a plugin prints, except for results.
type answer struct {
	CNIVersion string
	types.Error
	SupportedVersions []string
}

// call starts the plugin on the node without a library between. fields are added to a valid configuration.
func (r *runtime) call(env map[string]string, cniVersion, fields string) (a answer) {
	r.Helper()
	cmd := r.machine.NS.Command(r.Context(), filepath.Join(r.Path[0], "varve-cni"))
	cmd.Env = []string{"PATH=" + os.Getenv("PATH")}
	for name, value := range env {
		cmd.Env = append(cmd.Env, name+"="+value)
	}
	cmd.Stdin = strings.NewReader(fmt.Sprintf(`{"cniVersion": %q, "name": "varve", "type": "varve-cni", "socket": %q%s}`,
		cniVersion, r.machine.Socket(), fields))
	out, err := cmd.Output()
	if (len(out) > 0 && json.Unmarshal(out, &a) != nil) || (err != nil) != (a.Code != 0) {
		r.Fatalf("%v with %s: %v, and the output is %q", env, fields, err, out)
	}
	return a
}

func (r *runtime) parse(conf string) *libcni.NetworkConfigList {
	r.Helper()
	list, err := libcni.NetworkConfFromBytes([]byte(conf))
	r.Must(err)
	return list
}

func (r *runtime) must(out string, err error) string {
	r.Helper()
	if err != nil {
		r.Fatalf("%v\n%s", err, out)
	}
	return out
}

func TestSpecification(t *testing.T) {
	t.Parallel()
	// The range has five addresses, and is not in the pool. The agent repairs nothing meanwhile.
	agent := newRuntime(t, "--ipv4-range", "10.9.0.0/29", "--drift-interval", "1h")
	for _, test := range []struct {
		name string
		run  func(*runtime)
	}{
		{"errors", testErrors}, {"names", testNames}, {"chain", testChain}, {"check", testCheck}, {"cnitool", testCNITool}, {"full", testFull},
	} {
		t.Run(test.name, func(t *testing.T) {
			r := *agent
			r.TB = t
			test.run(&r)
			if err := r.GCNetworkList(t.Context(), r.list, nil); err != nil {
				t.Fatal(err)
			}
		})
	}
}

func testErrors(r *runtime) {
	empty, taken := r.container("empty", ""), r.container("taken", "")
	r.must(taken.space.Output(r.Context(), "ip", "link", "add", "eth0", "type", "veth", "peer", "name", "peer"))
	type env = map[string]string
	for _, tt := range []struct {
		command, version, fields string
		env                      env
		code                     uint
		says                     string
	}{
		{command: "CHECK", code: 7, says: "prevResult"},
		{command: "CHECK", fields: `, "prevResult": {}`, code: 3},
		{command: "CHECK", version: "0.4.0", fields: `, "prevResult": {"ips": [null]}`, code: 6, says: "prevResult"},
		{command: "ADD", version: "0.3.1", fields: `, "prevResult": {"interfaces": [null]}`, code: 6, says: "prevResult"},
		{command: "ADD", fields: `, "prevResult": {"ips": [{"address": "x"}]}`, code: 6, says: "prevResult"},
		{command: "ADD", fields: `, "routed": 1`, code: 6},
		{command: "ADD", fields: `, "runtimeConfig": {"ips": ["x"]}`, code: 7, says: "addresses"},
		{command: "ADD", env: env{"CNI_NETNS": "/missing"}, code: 4, says: "CNI_NETNS"},
		{command: "ADD", env: env{"CNI_NETNS": r.machine.NS.Path()}, code: 4, says: "CNI_NETNS"},
		{command: "ADD", env: env{"CNI_NETNS": filepath.Join(r.conf, "05-varve.conflist")}, code: 4, says: "CNI_NETNS"},
		{command: "ADD", env: env{"CNI_CONTAINERID": ""}, code: 4, says: "CNI_CONTAINERID"},
		{command: "ADD", env: env{"CNI_NETNS": taken.NetNS}, code: 999, says: "eth0"},
		{command: "ADD", env: env{"CNI_IFNAME": "eth%d"}, code: 4, says: "CNI_IFNAME"},
		{command: "ADD", env: env{"CNI_IFNAME": "sixteen-letters!"}, code: 4},
		{command: "DEL"},
		{command: "DEL", env: env{"CNI_NETNS": ""}},
		{command: "DEL", env: env{"CNI_NETNS": "/missing"}, fields: `, "prevResult": {"ips": [null]}`},
	} {
		all := env{"CNI_COMMAND": tt.command, "CNI_CONTAINERID": "id", "CNI_NETNS": empty.NetNS, "CNI_IFNAME": "eth0"}
		maps.Copy(all, tt.env)
		spoken := cmp.Or(tt.version, "1.1.0")
		a := r.call(all, spoken, tt.fields)
		errorInOtherVersion := a.Code != 0 && a.CNIVersion != spoken
		if a.Code != tt.code || !strings.Contains(a.Msg, tt.says) || errorInOtherVersion {
			r.Errorf("%+v: got %+v", tt, a)
		}
	}
	a := r.call(env{"CNI_COMMAND": "VERSION"}, "0.4.0", "")
	if a.CNIVersion != "0.4.0" || len(a.SupportedVersions) != len(version.All.SupportedVersions()) {
		r.Errorf("VERSION: %+v", a)
	}
	if _, err := r.ValidateNetworkList(r.Context(), r.list); err != nil {
		r.Error(err)
	}
	if out := r.must(empty.space.Output(r.Context(), "ip", "-o", "link")); strings.Count(out, "link/") != 1 {
		r.Errorf("failed calls have left interfaces:\n%s", out)
	}
}

func testNames(r *runtime) {
	long := strings.Repeat("x", 253)
	for i, tt := range []struct{ network, id, ifName, namespace, pod, want string }{
		{"varve", "a", "eth0", "shop", long, long},
		{"varve", "b", "net1", "shop", long, "xxxxxxxx-"},
		{"varve", "My_Web.", "eth0", "", "", "my-web-"},
		{"varve", "c", "eth0", "my_db", "my_db", `"c"`}, // as podman calls
		{"varve", "d", "eth0", "db.1", "a..b", `"d"`},
		{"varve", "e", "Fifteen_letters", "shop", "web", "web-fifteen-letters-"},
		{long + "_net", long + long, "eth0", "", "", "xxxxxxxx-"},
	} {
		c := r.container(fmt.Sprint("name", i), "")
		// libcni makes a file name from these, so the plugin is called without it.
		env := map[string]string{
			"CNI_COMMAND": "ADD", "CNI_CONTAINERID": tt.id, "CNI_NETNS": c.NetNS, "CNI_IFNAME": tt.ifName,
			"CNI_ARGS": "K8S_POD_NAMESPACE=" + tt.namespace + ";K8S_POD_NAME=" + tt.pod,
		}
		kept := fmt.Sprintf(`[{"containerID": %q, "ifname": %q}]`, tt.id, tt.ifName)
		for _, step := range []struct {
			command, fields string
			exists          bool
		}{
			{"ADD", "", true},
			{"GC", `, "cni.dev/valid-attachments": ` + kept, true},
			{"GC", `, "cni.dev/attachments": ` + kept, true},
			{"CHECK", `, "prevResult": {}`, true},
			{"DEL", "", false},
		} {
			env["CNI_COMMAND"] = step.command
			if a := r.call(env, "1.1.0", fmt.Sprintf(`, "name": %q%s`, tt.network, step.fields)); a.Code != 0 {
				r.Fatalf("%+v: %s: %+v", tt, step.command, a)
			}
			if step.command == "ADD" || step.command == "DEL" {
				if list := r.must(r.machine.Varve(r.Context(), "endpoint", "list", "-o", "json")); strings.Contains(list, tt.want) != step.exists {
					r.Errorf("%+v: after %s there are\n%s", tt, step.command, list)
				}
			}
		}
	}
}

// testChain calls varve behind its own loopback plugin. Then it adds an interface as Multus would.
func testChain(r *runtime) {
	list := r.parse(fmt.Sprintf(`{"cniVersion": "1.1.0", "name": "varve", "plugins": [{"type": "loopback"},
		{"type": "varve-cni", "socket": %q, "dns": {"nameservers": ["10.9.0.53"]}}]}`, r.machine.Socket()))
	c := r.container("chain", "chained")
	r.must(c.space.Output(r.Context(), "ip", "link", "set", "lo", "down"))
	told, err := r.AddNetworkList(r.Context(), list, c.RuntimeConf)
	r.Must(err)
	result := told.(*current.Result)
	var got []string
	for _, ip := range result.IPs {
		got = append(got, result.Interfaces[*ip.Interface].Name)
	}
	if fmt.Sprint(got) != "[lo lo eth0 eth0]" || result.Interfaces[2].Mtu == 0 || len(result.DNS.Nameservers) != 1 {
		r.Errorf("the addresses belong to %v in %+v", got, result)
	}
	if err := c.space.Ping(netip.MustParseAddr("127.0.0.1"), time.Minute); err != nil {
		r.Errorf("the loopback interface: %v", err)
	}
	r.must(c.space.Output(r.Context(), "sh", "-ec", "ip link add net1 up type veth peer name peer; ip address add 192.0.2.9/24 dev net1"))
	if err := r.CheckNetworkList(r.Context(), list, c.RuntimeConf); err != nil {
		r.Errorf("CHECK: %v", err)
	}
	second := *c.RuntimeConf
	second.IfName, second.Args = "net2", append(second.Args, [2]string{"K8S_POD_UID", "u"})
	if _, err := r.AddNetworkList(r.Context(), r.list, &second); r.code(err) != 7 || !strings.Contains(err.Error(), "default network") {
		r.Errorf("varve as an additional network: %v", err)
	}
	if err := r.DelNetworkList(r.Context(), list, c.RuntimeConf); err != nil {
		r.Errorf("DEL: %v", err)
	}
	out := r.must(c.space.Output(r.Context(), "ip", "-o", "link", "show", "up"))
	if strings.Contains(out, "lo:") || strings.Contains(out, "eth0") {
		r.Errorf("after DEL these are up:\n%s", out)
	}
}

func testCheck(r *runtime) {
	c := r.container("check", "checked")
	r.add(r.list, c)
	r.must(c.space.Output(r.Context(), "ip", "route", "del", "default"))
	if err := r.CheckNetworkList(r.Context(), r.list, c.RuntimeConf); err == nil || !strings.Contains(err.Error(), "no default route") {
		r.Errorf("CHECK of a container without its route: %v", err)
	}
}

func testCNITool(r *runtime) {
	tool := filepath.Join(r.TempDir(), "cnitool")
	build := exec.CommandContext(r.Context(), "go", "build", "-o", tool,
		"-ldflags=-X github.com/containernetworking/cni/libcni.CacheDir="+r.TempDir(), "github.com/containernetworking/cni/cnitool")
	if out, err := build.CombinedOutput(); err != nil {
		r.Fatalf("%v\n%s", err, out)
	}
	c := r.container("tool", "")
	for _, step := range []struct {
		command string
		exists  bool
	}{{"status", false}, {"add", true}, {"check", true}, {"del", false}, {"del", false}, {"add", true}, {"gc", false}} {
		r.wait("cnitool "+step.command, func() error {
			_, err := r.machine.NS.Output(r.Context(), "env", "CNI_PATH="+r.Path[0], "NETCONFPATH="+r.conf, tool, step.command, "varve", c.NetNS)
			if step.command != "status" { // which fails while a busy machine is behind
				r.must("cnitool "+step.command, err)
			}
			return err
		})
		if list := r.endpoints(); strings.Contains(list, "cnitool-") != step.exists {
			r.Errorf("after %s there are\n%s", step.command, list)
		}
	}
}

func testFull(r *runtime) {
	var last container
	for i := range 5 {
		r.wait("STATUS to pass", func() error { return r.GetStatusNetworkList(r.Context(), r.list) })
		last = r.container(fmt.Sprint("full", i), "")
		r.add(r.list, last)
	}
	if err := r.GetStatusNetworkList(r.Context(), r.list); r.code(err) != types.ErrPluginNotAvailable {
		r.Errorf("STATUS without a free address: %v", err)
	}
	if _, err := r.AddNetworkList(r.Context(), r.list, r.container("toomany", "").RuntimeConf); r.code(err) != 101 {
		r.Errorf("ADD without a free address: %v", err)
	}
	r.Must(r.DelNetworkList(r.Context(), r.list, last.RuntimeConf))
	r.wait("STATUS to pass again", func() error { return r.GetStatusNetworkList(r.Context(), r.list) })
}
