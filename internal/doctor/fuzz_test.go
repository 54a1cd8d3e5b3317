//go:build linux

package doctor

import (
	"encoding/binary"
	"fmt"
	"net/netip"
	"os"
	"slices"
	"strings"
	"testing"
)

// Comments and the line ends of Windows do not change what a file of systemd-networkd says.
func FuzzMatchNetwork(f *testing.F) {
	f.Add("[Match]\nName=veth* lxc[0-9]\nDriver=!bridge\n\n[Link]\nUnmanaged=yes\n")
	f.Add("[Match]\nName=a\nName=\n; Type=ether\n=\n")
	device := map[string]string{"Name": "veth1", "Driver": "veth"}
	f.Fuzz(func(t *testing.T, text string) {
		matches, unmanaged := matchNetwork(text, device)
		if m, u := matchNetwork(strings.ReplaceAll(text, "\n", "\r\n# Name=other\r\n"), device); m != matches || u != unmanaged {
			t.Errorf("matches %t, unmanaged %t; with comments %t, %t", matches, unmanaged, m, u)
		}
		if m, _ := matchNetwork(text, nil); m {
			t.Error("the file matches a device of which nothing is known")
		}
	})
}

// A socket in the kernel's table is found with its address and inode, and only on its own port.
func FuzzSockets(f *testing.F) {
	f.Add([]byte{127, 0, 0, 53}, uint16(53), true, "   1: 0100007F:0035 0100007F:9C40 01 00000000:00000000 00:00000000 00000000 0 0 77 1\n")
	f.Add(netip.MustParseAddr("::ffff:192.0.2.1").AsSlice(), uint16(8472), false, "   1: 0:2118 0:0 07 0:0 0:0 0 0 0 78 2\n")
	f.Fuzz(func(t *testing.T, raw []byte, port uint16, tcp bool, rest string) {
		addr, ok := netip.AddrFromSlice(raw)
		if !ok {
			return
		}
		protocol, state := "udp", "07"
		if tcp {
			protocol, state = "tcp", "0A"
		}
		table := "  sl  local_address rem_address   st\n   0: "
		for word := range slices.Chunk(raw, 4) {
			table += fmt.Sprintf("%08X", binary.NativeEndian.Uint32(word))
		}
		table += fmt.Sprintf(":%04X 00000000:0000 %s 00000000:00000000 00:00000000 00000000   101        0 4711 1\n", port, state)
		got := parseSockets(strings.NewReader(table+rest), protocol, port)
		if len(got) == 0 || got[0] != (boundSocket{addr.Unmap(), "4711"}) || len(got) > 2+strings.Count(rest, "\n") {
			t.Errorf("found %v in %q", got, table+rest)
		}
		if got := parseSockets(strings.NewReader(table), protocol, port+1); len(got) > 0 {
			t.Errorf("found %v on another port", got)
		}
	})
}

// Only the line CapEff says which capabilities a process lacks. The name of the process does not.
func FuzzCapabilities(f *testing.F) {
	f.Add("varve", uint64(0x1ffffffffff))
	f.Add("CapEff:\t0", uint64(1<<12))
	c := Config{root: f.TempDir()}
	if err := os.MkdirAll(c.root+"/proc/self", 0o700); err != nil {
		f.Fatal(err)
	}
	f.Fuzz(func(t *testing.T, name string, has uint64) {
		name = strings.ReplaceAll(name, "\n", `\n`) // as the kernel does
		status := fmt.Sprintf("Name:\t%s\nCapPrm:\t%016x\nCapEff:\t%016x\nCapBnd:\t%016[2]x\n", name, ^has, has)
		if err := os.WriteFile(c.root+"/proc/self/status", []byte(status), 0o600); err != nil {
			t.Fatal(err)
		}
		lacked := c.lackedCapabilities()
		for capability, bit := range map[string]int{"CAP_NET_ADMIN": 12, "CAP_NET_RAW": 13, "CAP_SYS_ADMIN": 21} {
			if slices.Contains(lacked, capability) != (has>>bit&1 == 0) {
				t.Errorf("a process with %#x lacks %v", has, lacked)
			}
		}
	})
}
