package plugin

import (
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/containernetworking/cni/pkg/skel"
	"github.com/containernetworking/cni/pkg/types"
	current "github.com/containernetworking/cni/pkg/types/100"
)

// A runtime's configuration and CNI_ARGS are refused with a code of the specification, or each address of the call is one that they name.
func FuzzCall(f *testing.F) {
	f.Add([]byte(`{"cniVersion": "1.0.0", "name": "varve", "type": "varve-cni", "runtimeConfig": {"ips": ["10.0.0.9/24"]}}`),
		"IgnoreUnknown=1;K8S_POD_NAME=web")
	f.Add([]byte(`{"cniVersion": "0.4.0", "prevResult": {"ips": [{"version": "4", "address": "10.0.0.2/24", "interface": 0}], `+
		`"interfaces": [{"name": "eth0"}]}}`), "IP=10.0.0.1,fd00::1;")
	f.Fuzz(func(t *testing.T, config []byte, args string) {
		c, err := newCall(&skel.CmdArgs{ContainerID: "id", IfName: "eth0", StdinData: config, Args: args})
		if err != nil {
			if e, ok := errors.AsType[*types.Error](err); !ok || e.Code == 0 {
				t.Errorf("an error without a code: %v", err)
			}
			return
		}
		for _, addr := range c.wantedAddresses() {
			if !slices.Contains(c.RuntimeConfig.IPs, addr) && !slices.Contains(c.Args.CNI.IPs, addr) && !strings.Contains(args, addr) {
				t.Errorf("nobody has asked for %q", addr)
			}
		}
		if earlier, err := prevResult(&c.PluginConf); err == nil && earlier != nil {
			if _, err := json.Marshal(appendResult(earlier, new(current.Result))); err != nil {
				t.Error(err)
			}
		}
	})
}
