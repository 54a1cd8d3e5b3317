package apiroute

import (
	"context"
	"errors"
	"syscall"

	"github.com/varve-net/varve/internal/x/system"
)

// MarkUntranslated is MARK_UNTRANSLATED in bpf/socket.c.
const MarkUntranslated = 0xc01

// untranslatedKey is the key of a bool in the context of a dial.
type untranslatedKey struct{}

// Control is for [net.Dialer.ControlContext]. It marks the sockets of one route, so that varve does not translate their
// destination, and kube-proxy's rules can. Without CAP_NET_ADMIN that route fails.
func Control(ctx context.Context, _, _ string, c syscall.RawConn) error {
	if untranslated, _ := ctx.Value(untranslatedKey{}).(bool); !untranslated {
		return nil
	}
	var failed error
	err := c.Control(func(fd uintptr) { failed = system.SetMark(int(fd), MarkUntranslated) })
	return errors.Join(err, failed)
}
