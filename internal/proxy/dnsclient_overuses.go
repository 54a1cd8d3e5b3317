package proxy

import (
	"cmp"
	"context"

	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/internal/proxy/link"
)

// Overuses returns a function that asks a proxy which endpoints have used up a share. It returns nil for a nil proxy.
func Overuses(proxy link.Proxy) func(context.Context) ([]datapath.Overuse, error) {
	if proxy == nil {
		return nil
	}
	return func(ctx context.Context) (all []datapath.Overuse, _ error) {
		status, err := proxy.Status(ctx)
		if err != nil {
			return nil, err
		}
		for _, x := range status.Overuses {
			all = append(all, datapath.Overuse{
				Endpoint: x.Namespace + "/" + x.Name, Resource: cmp.Or(x.Of, "DNS names and addresses"),
				Uses: uint64(x.Addresses), Limit: uint64(x.Limit), Refused: x.Refused,
			})
		}
		return all, nil
	}
}
