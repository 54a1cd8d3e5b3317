package iface

import (
	"os"
	"strings"
	"sync"
)

// expediting counts the callers of expedited. The last one restores the kernel's setting.
var expediting struct {
	sync.Mutex
	users int
}

// expedited runs fn with short RCU grace periods. To attach a program, or to remove an
// interface with programs, the kernel waits for a grace period while it blocks all changes
// of interfaces. That takes 10 to 20 ms for each of a container's two programs, one
// container after the other, or less than one with this setting. The kernel's own network
// code does the same in this situation (synchronize_net). If the setting cannot be written,
// fn only takes longer.
func expedited(fn func() error) error {
	const (
		file = "/sys/kernel/rcu_expedited"
		ours = "2" // works like 1; if a killed agent left it, the next one recognizes it and resets it
	)
	expediting.Lock()
	if expediting.users++; expediting.users == 1 {
		was, err := os.ReadFile(file)
		if now := strings.TrimSpace(string(was)); err == nil && now == "0" {
			_ = os.WriteFile(file, []byte(ours), 0)
		}
	}
	expediting.Unlock()
	defer func() {
		expediting.Lock()
		defer expediting.Unlock()
		if expediting.users--; expediting.users > 0 {
			return
		}
		if was, err := os.ReadFile(file); err == nil && strings.TrimSpace(string(was)) == ours {
			_ = os.WriteFile(file, []byte("0"), 0) // an error is unlikely: the last write succeeded
		}
	}()
	return fn()
}
