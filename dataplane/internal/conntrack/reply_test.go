package conntrack

import (
	"testing"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/bpf/record"
)

func TestReplyOf(t *testing.T) {
	const tcp, udp = 6, 17
	for name, c := range map[string]struct {
		protocol, fromServer uint8
		flags                uint32
		want                 datapath.Reply
	}{
		"a SYN alone":                 {tcp, 0, 0, datapath.ReplyNone},
		"a handshake":                 {tcp, abi.TCPSyn, abi.CTSeenReply, datapath.ReplyAnswered},
		"a reset after it":            {tcp, abi.TCPSyn | abi.TCPRst, abi.CTSeenReply, datapath.ReplyAnswered},
		"a reset":                     {tcp, abi.TCPRst, abi.CTSeenReply | record.Refused, datapath.ReplyRefused},
		"a router's error":            {tcp, 0, record.Refused, datapath.ReplyNone},
		"a handshake after the error": {tcp, abi.TCPSyn, abi.CTSeenReply | record.Refused, datapath.ReplyAnswered},
		"a closed port":               {udp, 0, record.Refused, datapath.ReplyRefused},
		"a datagram after the error":  {udp, 0, abi.CTSeenReply | record.Refused, datapath.ReplyAnswered},
		"a proxy's answer":            {tcp, abi.TCPSyn, abi.CTSeenReply | abi.CTProxy, datapath.ReplyUnknown},
		"replies take another path":   {tcp, 0, record.OneWay, datapath.ReplyUnknown},
	} {
		r := record.Record{Flags: c.flags}
		r.Side[1].TCP = c.fromServer
		if got := replyOf(&r, c.protocol); got != c.want {
			t.Errorf("%s: %d, want %d", name, got, c.want)
		}
	}
}
