package dataplane

import "io"

// WatchNetfilter makes [Dataplane.Events] report the connections of containers that the node's nftables or iptables drop, until
// the result is closed.
func (d *Dataplane) WatchNetfilter() (watch io.Closer, err error) {
	err = d.node.Do(func() error {
		watch, err = d.objs.WatchNetfilter()
		return err
	})
	return watch, err
}
