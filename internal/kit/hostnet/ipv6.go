package hostnet

import (
	"errors"
	"io/fs"
	"os"
	"strings"
)

// CheckIPv6 returns an error with the remedy if IPv6 is switched off in the calling thread's network namespace. The
// loopback decides, because it gets the gateway's address; the setting for all interfaces changes that of the loopback.
func CheckIPv6() error {
	value, err := os.ReadFile("/proc/sys/net/ipv6/conf/lo/disable_ipv6")
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return errors.New("the kernel has no IPv6; to get it, boot without ipv6.disable=1")
	case err == nil && strings.TrimSpace(string(value)) != "0":
		return errors.New("IPv6 is switched off on this host; to get it, run `sysctl net.ipv6.conf.all.disable_ipv6=0`")
	}
	return nil // after another error, setting up the host will name the cause
}
