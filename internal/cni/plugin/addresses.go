package plugin

import (
	"slices"
	"strings"
)

// wantedAddresses returns the fixed addresses that the runtime asks for. By CNI's conventions, IP in CNI_ARGS counts
// only if the configuration has none. podman uses it for a single address.
func (c *call) wantedAddresses() []string {
	if all := slices.Concat(c.RuntimeConfig.IPs, c.Args.CNI.IPs); len(all) > 0 || c.args["IP"] == "" {
		return all
	}
	return strings.Split(c.args["IP"], ",")
}
