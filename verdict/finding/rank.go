package finding

import (
	"cmp"
	"slices"

	"google.golang.org/protobuf/proto"
)

// Rank decides what matters. It returns copies in the order of an answer, with their parts and sentences, and marks those of
// the short answer. It leaves out findings that have no sentence.
func Rank(all []*Finding) []*Finding {
	var ranked []*Finding
	for _, f := range all {
		f = proto.CloneOf(f)
		f.Part, f.Text = string(PartOf(f)), Text(f)
		if f.Text != "" {
			ranked = append(ranked, f)
		}
	}
	slices.SortStableFunc(ranked, func(a, b *Finding) int {
		return cmp.Compare(slices.Index(order, Part(a.Part)), slices.Index(order, Part(b.Part)))
	})
	allows := prefersAllow(ranked)
	for _, f := range ranked {
		k, known := kinds[f.Kind]
		switch {
		case !known: // a later release has ranked it
		case k.weight == wide, isSaidBetter(f, ranked):
			f.Brief = false
		case k.weight == withUndo:
			f.Brief = !allows
		default:
			f.Brief = f.Kind != Allow || allows
		}
	}
	return ranked
}

// Brief returns the findings of the short answer, which must be ranked.
func Brief(ranked []*Finding) []*Finding {
	return slices.DeleteFunc(slices.Clone(ranked), func(f *Finding) bool { return !f.Brief })
}

// prefersAllow chooses the one remedy. It is the undo, unless that is a guess, is not enough, or takes back more.
func prefersAllow(all []*Finding) bool {
	if First(all, Allow) == nil {
		return false
	}
	undo := First(all, Undo, UndoMany)
	if undo == nil {
		return true
	}
	takesMore := First(undo.Because, AlsoUndoes) != nil
	return takesMore || First(all, NeverWorked, LookupStays, OthersStay, OnlyAudited) != nil
}

// isSaidBetter reports whether another finding makes one needless.
func isSaidBetter(f *Finding, all []*Finding) bool {
	switch f.Kind {
	case Allowed:
		return First(all, AllowedBy, EnforcesNothing, OwnPolicies) != nil || len(In(all, Lookup, Failure)) > 0
	case AllowedBy:
		return len(In(all, Failure)) > 0
	case Denied, AlsoDenied:
		return slices.ContainsFunc(all, func(miss *Finding) bool { return IsMiss(miss) && miss.Direction == f.Direction })
	case FlowsMissing:
		return First(all, NoRecord) != nil
	case NoFlows:
		return First(all, NoHubble) != nil
	case NoFlowsForName:
		return len(In(all, Failure)) > 0 || First(all, NoHubble) != nil
	case OnlyInside, NotAnnounced:
		return First(all, UnseenRoutes) != nil
	case LookupNeeded:
		return First(all, LookupFails) != nil
	case Undeclared:
		return First(all, NoListener, LastWorked) != nil
	}
	return false
}

// IsMiss reports whether a finding says what the nearest rule asks for.
func IsMiss(f *Finding) bool { return PartOf(f) == Rule && len(f.Wanted) > 0 && len(f.Denying) > 0 }
