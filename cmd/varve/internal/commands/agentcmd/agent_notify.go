package agentcmd

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"time"

	"github.com/coreos/go-systemd/v22/daemon"

	"github.com/varve-net/varve/agent"
	"github.com/varve-net/varve/cluster"
)

// bootWait is how long the host's network may wait for the agent. After that the boot goes on, so that an agent
// which hangs cannot lock administrators out.
const bootWait = 3 * time.Minute

// notifySystemd tells systemd when the node enforces policy, if systemd asks for that (Type=notify). The shipped
// unit makes the network and the containers wait for it. It sets cfg.Ready.
func notifySystemd(ctx context.Context, cfg *agent.Config) {
	if os.Getenv("NOTIFY_SOCKET") == "" {
		return
	}
	ready, logger := make(chan struct{}), cfg.Logger
	cfg.Ready = ready
	wait := bootWait
	if _, err := cluster.LoadIdentity(cfg.StateDir); (cfg.Join != "" || cfg.Archive != "") && errors.Is(err, fs.ErrNotExist) {
		wait = 0 // it has no policies yet, and needs the network to get them from its cluster or its archive
	}
	go func() {
		select {
		case <-ctx.Done():
			return
		case <-ready:
		case <-time.After(wait):
			if wait > 0 {
				logger.Error("the boot goes on although the agent is not ready: until it is, policies for this node do not hold", "waited", wait)
			}
		}
		if _, err := daemon.SdNotify(false, daemon.SdNotifyReady); err != nil {
			logger.Error("systemd cannot be told that the agent is ready", "error", err)
		}
	}()
}
