package hostcheck

import (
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
