//go:build linux

package proxy

import (
	"context"
	"time"

	"github.com/varve-net/varve/internal/proxy/link"
	"github.com/varve-net/varve/internal/x/timing"
)

// save writes rules to the file. If the disk hangs, it returns nil after d.patience, and saveLate goes on. The caller
// holds d.mu, and sets d.inFile after a success.
func (d *dnsRules) save(r *link.Rules) error {
	if d.late {
		return nil
	}
	done := make(chan error, 1)
	d.saving.Go(func() { done <- link.WriteRules(d.path, r) })
	var impatient <-chan time.Time
	if d.patience > 0 {
		impatient = time.After(d.patience)
	}
	select {
	case err := <-done:
		d.stale = d.stale && err != nil
		return err
	case <-impatient:
		d.late = true
		d.saving.Go(func() { d.saveLate(r, <-done) })
		return nil
	}
}

// saveLate is called when a slow write of the rules r has ended with err. It writes the newest rules.
func (d *dnsRules) saveLate(r *link.Rules, err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for err == nil && r != d.inFile {
		r = d.inFile
		d.mu.Unlock()
		err = link.WriteRules(d.path, r)
		d.mu.Lock()
	}
	d.late, d.stale = false, err != nil
	if d.stale {
		d.logger.Error("the proxy's rules could not be saved; it is tried again with the next event", "error", err)
		return
	}
	d.load(context.Background(), r) // a proxy that has just started has read the outdated file
}

// load gives rules to the proxy. If containers depend on them, it waits for a proxy that the agent has just started:
// else a container that is connected in the agent's first moments would lose its first question.
func (d *dnsRules) load(ctx context.Context, r *link.Rules) {
	try := func() error {
		wait, cancel := context.WithTimeout(ctx, loadTimeout)
		defer cancel()
		return d.proxy.LoadRules(wait, r)
	}
	err := try()
	worthWaiting := func() bool { return len(r.Endpoints) > 0 && d.firstStart.underWay() }
	for err != nil && worthWaiting() && timing.Sleep(ctx, firstStartPoll) {
		err = try()
	}
	if err == nil {
		d.firstStart.end()
	} else if ctx.Err() == nil {
		d.logger.Debug("the DNS proxy has not taken the rules; it reads them when it starts", "revision", r.Revision, "error", err)
	}
}
