//go:build linux

package l2

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/varve-net/varve/internal/kit/component"
)

// usualSilence is how long a claim may be ahead of the log before that is a problem. At each move it can be the faster one.
const usualSilence = 2 * time.Second

// status is what other goroutines may know. It is immutable.
type status struct {
	owns, unplugged bool
	unable          map[string]string
	message         string
	err             error
}

// Unable returns, by name, the L2 policies that select this node but for which it cannot answer, each with the reason.
// It does not block. The caller must not change the result.
func (a *Announcer) Unable() map[string]string { return a.status.Load().unable }

// Unplugged reports whether the node has interfaces for announcing, and none has a carrier. It does not block.
func (a *Announcer) Unplugged() bool { return a.status.Load().unplugged }

// Checks implements [component.Checker]. The message is empty unless a policy selects the node.
func (a *Announcer) Checks() []component.Check {
	return []component.Check{{Name: "l2", Run: func(context.Context) (string, error) {
		s := a.status.Load()
		return s.message, s.err
	}}}
}

// publish updates the status and the metrics.
func (a *Announcer) publish() {
	p, s := &a.plan, &status{owns: len(a.plan.owned) > 0, unplugged: len(a.plan.sets[0]) > 0 && len(a.plan.up(0)) == 0, unable: a.plan.unable}
	answered, silenced := 0, 0
	for addr, row := range p.owned {
		if a.isSilenced(addr) {
			silenced++
		} else if slices.ContainsFunc(p.sets[row.Interfaces], isUp) {
			answered++
		}
	}
	a.Metrics.SetAddresses(answered, silenced, len(p.owned)+len(p.disabled)-answered-silenced)

	var problems []string
	for _, name := range slices.Sorted(maps.Keys(p.unable)) {
		problems = append(problems, fmt.Sprintf("L2 policy %s: %s", name, p.unable[name]))
	}
	if len(p.disabled) > 0 {
		problems = append(problems,
			fmt.Sprintf("the family of %s is switched off on this node; see --enable-ipv4 and --enable-ipv6", p.disabled[0]))
	}
	if silenced > 0 && time.Since(a.silentSince) > usualSilence {
		problems = append(problems,
			fmt.Sprintf("%s moved after revision %d, where this node's log ends; it no longer answers for them", addresses(silenced), p.revision))
	}
	if a.err != nil {
		problems = append(problems, a.err.Error())
	}
	if len(problems) > 0 {
		s.err = errors.New(strings.Join(problems, "; "))
	}
	if p.selected {
		s.message = "answers for " + addresses(answered)
		if links := p.up(0); len(links) > 0 {
			s.message += "; interfaces: " + names(links)
		}
		var deaf []string
		for number, peer := range a.peers {
			if peer.ignoresClaims() {
				deaf = append(deaf, a.nameOf(number))
			}
		}
		if slices.Sort(deaf); len(deaf) > 0 {
			s.message += "; behind the log, and may answer for lost addresses: " + strings.Join(deaf, ", ")
		}
	}
	a.status.Store(s)
}

func addresses(n int) string {
	if n == 1 {
		return "1 address"
	}
	return fmt.Sprintf("%d addresses", n)
}
