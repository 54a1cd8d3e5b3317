//go:build linux

package bgp

import (
	"errors"
	"time"

	"github.com/varve-net/varve/internal/kit/speakerlink"
	"github.com/varve-net/varve/internal/x/child"
)

// This file ends the BGP speaker of a node.

// endTimeout is how long a speaker may take to end. If it is killed, routers with graceful restart keep its routes.
const endTimeout = 30 * time.Second

// DismissSpeaker makes the speaker withdraw all routes and end. It waits for that, unless the speaker runs in another
// container; there it follows within a second.
func DismissSpeaker(f speakerlink.Folder) error {
	if !f.Wanted() {
		return nil
	}
	err := f.Unwant()
	switch pid, listens := child.ListenerOf(f.Socket()); {
	case pid > 0:
		err = errors.Join(err, child.Stop(pid, endTimeout))
	case listens:
		return err
	}
	return errors.Join(err, f.Clear())
}
