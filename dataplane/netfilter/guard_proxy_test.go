package netfilter

import (
	"fmt"
	"testing"

	"github.com/varve-net/varve/bpf/abi"
)

// The interface of an adopted container has none of the node's programs, but the proxies' packets pass it.
func TestGuardLeavesTheProxiesAlone(t *testing.T) {
	host, outside, index := guardedLink(t)
	mark := func(hook string, mark int) {
		host.run(fmt.Sprintf("nft 'table inet marks { chain %s { type filter hook %[1]s priority -1; meta mark set %d; }; }'", hook, mark))
	}
	mark("input", abi.MarkToProxy)
	mark("output", abi.MarkFromProxy)
	host.guard(Guard{Ingress: true, Egress: true, Attached: []int{index + 1}})
	outside.opens(true, guardedAddrs)
	host.opens(true, outsideAddrs)
}
