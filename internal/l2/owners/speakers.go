package owners

import (
	"crypto/ed25519"
	"errors"
	"slices"
	"time"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/speakerlink"
	"github.com/varve-net/varve/log"
)

// word is what a node's BGP speaker has said with its last question.
type word struct {
	revision  log.Revision
	noSession bool
	at        time.Time
}

// speakerWord returns the last word of a node's speaker, and whether that asks at present.
func (o *Owners) speakerWord(node string) (last word, asks bool) {
	value, _ := o.speakers.Load(node)
	last, _ = value.(word)
	return last, time.Since(last.at) < wordLife
}

// AnswerSpeaker tells the BGP speaker of another node which routes it must withdraw. Anybody can call it.
func (o *Owners) AnswerSpeaker(q speakerlink.Query) (speakerlink.Answer, error) {
	view, key := o.cfg.Log.View(), -1
	n, ok := view.Node(q.Node)
	if ok && n.Cluster() == "" {
		key = slices.IndexFunc(n.Keys, func(k fsm.NodeKey) bool {
			return ed25519.Verify(k.Key[:], speakerlink.PassText(view.Cluster(), q.Node), q.Pass)
		})
	}
	switch {
	case key < 0:
		return speakerlink.Answer{}, errors.New("no node of this cluster has signed the pass")
	case n.Left || key < len(n.Keys)-1: // another machine has the name now
		return speakerlink.Answer{Revision: uint64(view.Revision()), Removed: true}, nil
	}
	o.speakers.Store(q.Node, word{log.Revision(q.Revision), q.NoSession, time.Now()})
	found := view.Condition(q.Node)
	return speakerlink.Answer{
		Revision: uint64(view.Revision()), Since: uint64(found.Revision), Stale: found.Stale, Reason: found.StaleReason,
	}, nil
}
