package agentcmd

import (
	"context"
	"os"
	"time"

	"github.com/coreos/go-systemd/v22/daemon"

	"github.com/varve-net/varve/internal/kit/node"
)

// bootWait is how long the host's network may wait for the agent. After that the boot goes on, so that an agent
// which hangs cannot lock administrators out.
const bootWait = 3 * time.Minute

// notifySystemd tells systemd when the node enforces policy, if systemd asks for that (Type=notify). The shipped
// unit makes the network and the containers wait for it. It sets cfg.Ready and cfg.Waits.
func notifySystemd(ctx context.Context, cfg *node.Config) {
	if os.Getenv("NOTIFY_SOCKET") == "" {
		return
	}
	ready, logger := make(chan struct{}), cfg.Logger
	cfg.Ready = ready
	waits := make(chan struct{})
	cfg.Waits = func() { close(waits) }
	go func() {
		select {
		case <-ctx.Done():
			return
		case <-ready:
		case <-waits:
		case <-time.After(bootWait):
			logger.Error("the boot goes on although the agent is not ready: until it is, policies for this node may not hold", "waited", bootWait)
		}
		if _, err := daemon.SdNotify(false, daemon.SdNotifyReady); err != nil {
			logger.Error("systemd cannot be told that the agent is ready", "error", err)
		}
	}()
}
