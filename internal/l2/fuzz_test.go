//go:build linux

package l2

import (
	"encoding/binary"
	"testing"
	"time"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/log/eventpb"
)

// Anybody on the network can send frames in the name of a node. They silence no address, and cause only a few frames.
func FuzzReceive(f *testing.F) {
	for _, kind := range []uint16{abi.L2Hello, abi.L2Claim, abi.L2Taken, abi.L2Released} {
		payload, _ := binary.Append(nil, le, abi.L2Message{Kind: kind, Revision: 1, About: 99})
		f.Add(payload)
	}
	f.Add([]byte("short"))
	f.Fuzz(func(t *testing.T, payload []byte) {
		simulate(t, func(n *testNode) {
			n.policy(&eventpb.L2Policy{})
			n.move("a", 0, 2)
			n.expect("at first", time.Minute+moment, "*")
			var m abi.L2Message
			if _, err := binary.Decode(payload, le, &m); err == nil { // the fuzzer would never find these numbers
				m.Cluster, m.Node = n.current().Config.Cluster, le.Uint64(n.keys["b"].Public())
				head, _ := binary.Append(nil, le, m)
				payload = append(head, payload[len(head):]...)
			}
			for range 20 {
				n.frames <- frame{ifindex: eth0.Index, peer: peerMAC, etherType: abi.L2EtherType, payload: payload}
			}
			if sent, silenced := n.expect("the responses", moment, "*"), rowsOf(n, n.silenced); len(sent) > 3 || len(silenced) > 0 {
				n.Errorf("%+v: %d frames were sent, and %v are silenced", m, len(sent), silenced)
			}
		})
	})
}
