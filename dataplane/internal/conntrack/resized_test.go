package conntrack

import (
	"testing"

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/record"
)

// Side 0 is the client, and side 1 a container.
func TestMergeOfAConnectionThatOpensWhileProgramsAreReplaced(t *testing.T) {
	const syn, data, fin = abi.TCPSyn, abi.TCPSyn | abi.TCPData, abi.TCPSyn | abi.TCPData | abi.TCPFin
	const reply, reversed = abi.CTSeenReply, abi.CTOrigin
	of := func(flags uint32, client, server uint8, expires uint32) record.Record {
		return record.Record{Flags: flags, ExpiresSeconds: expires, Side: [2]abi.CTSide{{TCP: client}, {Ifindex: 7, TCP: server}}}
	}
	unjudged := of(record.Unjudged|record.Served, syn, 0, 60)
	unjudged.Side[1].Ifindex = 0
	for name, c := range map[string]struct{ old, has, want record.Record }{
		"only the SYN met the old program":  {of(0, syn, 0, 60), of(reversed|reply, abi.TCPData, data, 8000), of(reply, data, data, 8000)},
		"the handshake ended after a copy":  {of(reply, data, syn, 8000), of(0, syn, 0, 60), of(reply, data, syn, 8000)},
		"the old programs translated it":    {unjudged, of(reply, data, data, 8000), of(reply|record.Served, data, data, 8000)},
		"it has ended since":                {of(reply, data, data, 8000), of(reply, fin, fin, 10), of(reply, fin, fin, 10)},
		"the container uses the ports anew": {of(reply, fin, fin, 10), of(reversed, 0, syn, 60), of(reversed, 0, syn, 60)},
	} {
		if got := merge(c.old, c.has, unix.IPPROTO_TCP, false); got != c.want {
			t.Errorf("%s: %+v, want %+v", name, got, c.want)
		}
	}
}
