package hostnet

import (
	"strconv"

	"github.com/varve-net/varve/dataplane/internal/netspace"
)

// halfClosedLifetime returns the setting that lets netfilter keep a half-closed connection for an hour, as kube-proxy
// does. After Linux's minute, a late answer to a masqueraded client would be lost. A longer time stays.
func halfClosedLifetime(node *netspace.Namespace) (settings []netspace.Sysctl, err error) {
	const file, seconds = "netfilter/nf_conntrack_tcp_timeout_close_wait", 3600
	err = node.Do(func() error {
		now, absent := strconv.Atoi(netspace.ReadSysctl(file)) // until the module is loaded
		if absent == nil && now < seconds {
			settings = append(settings, netspace.Want(file, strconv.Itoa(seconds)))
		}
		return nil
	})
	return settings, err
}
