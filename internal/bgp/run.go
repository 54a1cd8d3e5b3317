//go:build linux

package bgp

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/internal/kit/hostnet"
	"github.com/varve-net/varve/internal/kit/speakerlink"
	"github.com/varve-net/varve/internal/x/child"
	"github.com/varve-net/varve/internal/x/timing"
)

const (
	// checkInterval is how often the agent compares the speaker's state with its own.
	checkInterval = time.Second
	// callTimeout is how long the speaker may take to answer. After that it is ended, so that it starts again.
	callTimeout = time.Minute
)

// Run keeps a speaker running while the node has peers. When ctx ends, the speaker stays.
func (b *BGP) Run(ctx context.Context) error {
	for ctx.Err() == nil {
		if b.hasPeers() {
			b.speak(ctx)
			continue
		}
		if err := DismissSpeaker(b.Folder); err != nil {
			b.Logger.Error("the BGP speaker could not be ended", "error", err)
		}
		b.locked(func() { b.seen, b.whole, b.resolved, b.unusable, b.passwords = seen{}, true, false, nil, nil })
		for !b.hasPeers() && ctx.Err() == nil {
			select {
			case <-ctx.Done():
			case <-b.wake:
			}
		}
	}
	return nil
}

// Finish tells a speaker in a pod that the node shuts down, unless the pod is only replaced. In doubt it says nothing.
func (b *BGP) Finish(ctx context.Context) {
	if b.Replaced == nil || !b.hasPeers() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, withdrawTimeout)
	defer cancel()
	replaced, err := b.Replaced(ctx)
	if err == nil {
		err = b.Folder.SetLeaving(!replaced)
	}
	if err != nil {
		b.Logger.Warn("if the node shuts down, routers with graceful restart keep its routes for a while", "error", err)
	}
}

func (b *BGP) hasPeers() (has bool) {
	b.locked(func() { has = len(b.peers) > 0 })
	return has
}

// speak updates the speaker until ctx ends or the node has no peers.
func (b *BGP) speak(ctx context.Context) {
	ctx, stop := context.WithCancel(ctx)
	var tasks sync.WaitGroup
	defer tasks.Wait()
	defer stop()
	b.want()
	if err := b.Folder.SetLeaving(false); err != nil {
		b.Logger.Warn("the BGP speaker will take the end of its pod for a shutdown", "error", err)
	}
	hostChanged := make(chan struct{}, 1)
	tasks.Go(func() { b.watchHost(ctx, hostChanged) })
	tasks.Go(func() { b.readPasswords(ctx) })
	tasks.Go(func() { b.beat(ctx) })
	if !b.External {
		tasks.Go(func() { b.keeper().Run(ctx) })
	}
	check := time.NewTicker(checkInterval)
	defer check.Stop()
	for upgraded := false; b.hasPeers(); {
		if b.call(ctx, b.update) && !upgraded {
			upgraded = b.call(ctx, b.upgrade)
		}
		select {
		case <-ctx.Done():
			return
		case <-b.wake:
		case <-hostChanged:
			b.locked(func() { b.resolved = false })
		case <-check.C:
			b.want()
			b.call(ctx, b.compare)
			b.locked(func() { b.resolved = b.resolved && len(b.unusable) == 0 })
		}
	}
}

// want tells the speaker, and whoever starts it, that the node has BGP.
func (b *BGP) want() {
	if b.Folder.Wanted() {
		return
	}
	if err := b.Folder.Want(); err != nil {
		b.locked(func() { b.ended = err })
	}
}

// call reports whether a call to the speaker has worked. It ends a speaker that hangs.
func (b *BGP) call(ctx context.Context, f func(context.Context) error) bool {
	limited, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	err := f(limited)
	if err != nil && limited.Err() != nil && ctx.Err() == nil {
		if pid, _ := child.ListenerOf(b.Folder.Socket()); pid > 0 {
			b.Logger.Error("the BGP speaker hangs, and is ended", "pid", pid, "error", child.Stop(pid, checkInterval))
		}
	}
	return err == nil
}

// upgrade lets a newer program take the place of the speaker.
func (b *BGP) upgrade(ctx context.Context) error {
	var path string
	if !b.External {
		path, _ = program() // without it, the speaker looks at its own file
	}
	ends, err := b.client.Upgrade(ctx, path)
	if ends {
		b.Logger.Info("the BGP speaker starts again, since its program was replaced")
	}
	return err
}

func (b *BGP) watchHost(ctx context.Context, changed chan<- struct{}) {
	for {
		if err := hostnet.Watch(ctx, datapath.HostPrefix, changed); err != nil {
			b.Logger.Warn("BGP may miss changes of the host's addresses; it is tried again", "error", err)
		}
		if !timing.Sleep(ctx, callTimeout) {
			return
		}
	}
}

func (b *BGP) keeper() child.Keeper {
	return child.Keeper{
		Program: program, Args: []string{"-dir", string(b.Folder)},
		Running: func(context.Context) int { pid, _ := child.ListenerOf(b.Folder.Socket()); return pid },
		Started: func(pid int, earlier bool) {
			b.Logger.Info("the BGP speaker runs", "pid", pid, "started_by_an_earlier_agent", earlier)
		},
		Ended: func(err error) {
			b.Logger.Warn("the BGP speaker does not run; it is started again", "reason", err)
			b.locked(func() { b.ended = err })
		},
	}
}

// program returns the path of the speaker's program.
func program() (string, error) {
	self, err := os.Executable()
	if err != nil {
		return "", err
	}
	path := filepath.Join(filepath.Dir(self), speakerlink.Program)
	if _, err := os.Stat(path); err != nil {
		return "", fmt.Errorf("%w; install the program %s of this version beside varve", err, speakerlink.Program)
	}
	return path, nil
}
