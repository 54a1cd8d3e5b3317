package netns

import (
	"fmt"
	"os"
)

// SkipDAD turns off duplicate address detection for an interface, so that its IPv6 addresses work at once,
// including the link-local one. Call it inside Do, before the interface is up. The detection takes two
// seconds, or more on a busy machine. Without an address the kernel cannot look for neighbours, and after
// three seconds it drops the waiting packets.
func SkipDAD(name string) error {
	if err := os.WriteFile("/proc/sys/net/ipv6/conf/"+name+"/accept_dad", []byte("0"), 0); err != nil {
		return fmt.Errorf("interface %s: %w", name, err)
	}
	return nil
}
