package audit

import (
	"context"
	"strings"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
)

// openPeriod has the failures of a slow outage. Earlier ones count too, as long as they last.
const openPeriod = "-5m"

// Open counts the present outages by namespace and kind. One counts in each namespace that has an end of it.
func (s *OutageService) Open(ctx context.Context) (counts map[[2]string]int, complete bool, err error) {
	resp, err := s.List(ctx, connect.NewRequest(&varvev1.ListOutagesRequest{Since: openPeriod}))
	if err != nil {
		return nil, false, err
	}
	counts = map[[2]string]int{}
	for _, o := range resp.Msg.Outages {
		for namespace := range openIn(o) {
			counts[[2]string{namespace, o.Kind}]++
		}
	}
	return counts, len(resp.Msg.Doubts) == 0, nil
}

// openIn returns the namespaces of an outage's open links. It is "" for a link without an end in one.
func openIn(o *varvev1.Outage) map[string]bool {
	all := map[string]bool{}
	for _, l := range o.Links {
		found := false
		for _, end := range []string{l.From, strings.TrimPrefix(l.To, "service:")} {
			if namespace, name, ok := strings.Cut(end, "/"); ok && l.Open && !strings.Contains(name, "/") {
				all[namespace], found = true, true
			}
		}
		if l.Open && !found {
			all[""] = true
		}
	}
	return all
}
