package main

import (
	"context"
	"errors"
	"os"
)

// The paths with IPsec, and their column.
const kernelESP, varveESP, encryptedColumn = "ESP and VXLAN", "varve, IPsec", "encrypted"

// countEncrypted counts the instructions between containers on two nodes that encrypt. The kernel's own way has
// static routes, no bridge and no policy. Both use AES-256-GCM, extended sequence numbers and the same replay window.
func (p *plan) countEncrypted(ctx context.Context, out sink) (err error) {
	p.dir, err = os.MkdirTemp("", "bench-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(p.dir)) }()
	for _, pt := range []*path{
		{name: "esp", label: kernelESP, to: "10.1.2.2", setup: script(betweenNodes + routedPod + `
pod $A va 10.1.1.2; N=$M pod $B vb 10.1.2.2
side() { # node, its number, container, the other's number
  ip -n $1 link add vx0 address 02:00:00:00:00:0$2 type vxlan id 1 local 192.0.2.$2 remote 192.0.2.$4 dstport 8472 nolearning noudpcsum
  ip -n $1 link set vx0 mtu 1408 up; ip -n $3 link set eth0 mtu 1408; ip -n $1 addr add 10.1.$2.0/32 dev vx0
  ip -n $1 route add 10.1.$4.0/24 via 10.1.$4.0 dev vx0 onlink
  ip -n $1 neigh add 10.1.$4.0 lladdr 02:00:00:00:00:0$4 dev vx0 nud permanent
  for from in 1 2; do
    ip -n $1 xfrm state add src 192.0.2.$from dst 192.0.2.$((3 - from)) proto esp spi 0x10$from mode transport replay-window 1024 flag esn \
      aead 'rfc4106(gcm(aes))' 0x$(printf %072d $from) 128
  done
  ip -n $1 xfrm policy add src 192.0.2.$2 dst 192.0.2.$4 proto 17 dport 8472 dir out tmpl proto esp mode transport
  ip -n $1 xfrm policy add src 192.0.2.$4 dst 192.0.2.$2 proto 17 dport 8472 dir in tmpl proto esp mode transport
}
side $N 1 $A 2; side $M 2 $B 1`)},
		{
			name:  "ipsec",
			label: varveESP,
			setup: p.varveNodes("tunnel", "--enable-ipsec", "--enable-encryption-strict-mode", "--ipsec-key-source=certificates"),
		},
	} {
		if p.small && !p.ways.MatchString(pt.label) {
			continue
		}
		down, err := setUp(ctx, []*path{pt})
		if err == nil {
			p.say("%s: %s", encryptedColumn, pt.label)
			err = p.countWay(ctx, way{label: pt.label, path: pt}, encryptedColumn, false, out)
		}
		if down(); err != nil {
			return err
		}
	}
	return nil
}
