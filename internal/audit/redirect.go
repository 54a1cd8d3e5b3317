package audit

import (
	"context"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/log"
)

// Redirects returns the local redirects of a recorder's View. Package states reports those that cannot be read.
func (l lookups) Redirects(view fsm.View) (all []*recorded.Redirect) {
	for _, n := range recorded.RedirectNotes(view) {
		_ = l.Past.Read(l.ctx, n.Revision, n.Revision, func(r log.Record) error { // see above
			e, err := log.Unmarshal(r.Event)
			if redirect := recorded.ParseRedirect(n, e.GetNote().GetJson()); redirect != nil {
				all = append(all, redirect)
			}
			return err
		})
	}
	return all
}

// findRedirects adds the namespaces whose pods may get redirected connections.
func (p partyFinder) findRedirects(ctx context.Context) error {
	if len(p.addrs)+len(p.services) == 0 {
		return nil
	}
	view, err := p.Past.View(ctx, p.Past.Newest()) // it also has the notes of deleted ones
	if err != nil {
		return err
	}
	for n := range view.NotesBelow(recorded.ForeignSet + recorded.RedirectStreams) {
		ref, _ := recorded.ParseForeign(n.Stream, recorded.ForeignSet)
		p.redirected[ref.Namespace], p.serviceNamespaces[ref.Namespace], p.namespaces[ref.Namespace] = true, true, true
	}
	return nil
}
