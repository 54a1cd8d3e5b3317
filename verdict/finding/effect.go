package finding

// Effect counts the other connections that a remedy changes.
type Effect struct {
	Opens, Closes, OtherServers, OtherRequests uint64
	AtLeast                                    bool
}

// Findings returns the side effects, for the field Because of a remedy.
func (e Effect) Findings() (all []*Finding) {
	add := func(kind string, count uint64) {
		f := &Finding{Kind: kind, Count: count}
		if e.AtLeast {
			f.Reason = "at least"
		}
		if count > 0 {
			all = append(all, f)
		}
	}
	add(Opens, e.Opens)
	add(Closes, e.Closes)
	add(Redirects, e.OtherServers)
	add(OtherRequests, e.OtherRequests)
	switch {
	case len(all) > 0:
		return all
	case e.AtLeast:
		return Of(&Finding{Kind: UnknownEffect})
	}
	return Of(&Finding{Kind: NoEffect})
}
