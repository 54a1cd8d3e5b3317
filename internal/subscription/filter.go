package subscription

import (
	"context"
	"fmt"
	"slices"
	"strings"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/log"
)

// Filter decides which records a reader gets. The zero value keeps all.
type Filter struct {
	prefixes, actors []string
	kinds            []log.Kind
	related          bool // also keep events that may have changed the same objects
	// States gives the changes of restores. Without it, some are not known.
	States States
}

// NewFilter checks a reader's filter, which may be nil. The error names the field.
func NewFilter(from *varvev1.Filter) (Filter, error) {
	f := Filter{prefixes: from.GetStreamPrefixes(), actors: from.GetActors(), related: from.GetRelated()}
	for i, prefix := range f.prefixes {
		if err := CheckPrefix(prefix); err != nil {
			return Filter{}, fmt.Errorf("filter.stream_prefixes[%d]: %w", i, err)
		}
	}
	for i, name := range from.GetKinds() {
		k, err := log.ParseKind(name)
		if err != nil {
			return Filter{}, fmt.Errorf("filter.kinds[%d]: %w", i, err)
		}
		f.kinds = append(f.kinds, k)
	}
	return f, nil
}

// Keep returns a record as the reader gets it, or nil if the filter leaves it out. On request it also keeps an applied
// event that may have changed an object of the filter's streams and kinds. It decodes few of the records that it leaves out.
func (f Filter) Keep(ctx context.Context, r log.Record) (*varvev1.Record, error) {
	stream, kind := string(log.PeekStream(r.Event)), log.PeekKind(r.Event)
	related := f.related && r.Outcome == log.OutcomeApplied
	matches := f.matchStream(stream) && f.matchKind(kind)
	keep := matches || (related && f.followsChangeOf(kind, stream))
	restores := restoresObjects(r) && (related || (f.matchKind(kind) && f.hasObjects()))
	if !keep && !restores {
		return nil, nil
	}
	m, err := Proto(r)
	if err != nil {
		return nil, fmt.Errorf("revision %d: %w", r.Revision, err)
	}
	if len(f.actors) > 0 && !slices.ContainsFunc(f.actors, func(a string) bool { return containsWord(m.Event.GetActor().GetName(), a) }) {
		return nil, nil
	}
	if !restoresObjects(r) {
		return m, nil
	}
	addChanges(ctx, f.States, m, func(object string) bool { return matches || f.matchStream(object) })
	Fit(m)
	hasChanges := f.matchKind(kind) && (len(m.Changes) > 0 || m.ChangesUnknown != "")
	isRelated := related && f.followsRestored(m.Event.GetObjectsRestored())
	if !keep && !hasChanges && !isRelated {
		return nil, ctx.Err()
	}
	return m, ctx.Err()
}

// hasObjects reports whether a restore can change one of the filter's streams.
func (f Filter) hasObjects() bool {
	for _, k := range objectKinds {
		if (Filter{prefixes: f.prefixes}).follows(k.folder) {
			return true
		}
	}
	return false
}

// Streams returns the streams, or folders of streams, that have all records which the filter keeps; nil if it may
// keep any.
func (f Filter) Streams() []string {
	var out []string
	for _, p := range f.prefixes {
		if p == "" {
			return nil
		}
		out = append(out, strings.TrimSuffix(p, "/"))
	}
	if out != nil && f.hasObjects() {
		out = append(out, restoreFolder)
	}
	if out == nil || !f.related {
		return out
	}
	return append(out, f.causeFolders()...)
}

func (f Filter) matchKind(kinds ...log.Kind) bool {
	return len(f.kinds) == 0 || slices.ContainsFunc(kinds, func(k log.Kind) bool { return slices.Contains(f.kinds, k) })
}

func (f Filter) matchStream(stream string) bool {
	return len(f.prefixes) == 0 || slices.ContainsFunc(f.prefixes, func(p string) bool { return inStream(stream, p) })
}

// All returns whether the filter keeps every record.
func (f Filter) All() bool { return len(f.kinds)+len(f.prefixes)+len(f.actors) == 0 }

// String describes what the filter keeps; empty: all records.
func (f Filter) String() string {
	var parts, kinds []string
	for _, k := range f.kinds {
		kinds = append(kinds, k.String())
	}
	for _, p := range []struct {
		what   string
		values []string
	}{{"kind", kinds}, {"stream", f.prefixes}, {"actor", f.actors}} {
		if len(p.values) > 0 {
			parts = append(parts, p.what+" "+strings.Join(p.values, ", "))
		}
	}
	if f.related && len(f.kinds)+len(f.prefixes) > 0 {
		parts = append(parts, "related events")
	}
	return strings.Join(parts, "; ")
}

// inStream returns whether a stream has this name, or is in the folder with this name. "namespace/team-18" is
// not in "namespace/team-1".
func inStream(stream, name string) bool {
	rest, ok := strings.CutPrefix(stream, strings.TrimSuffix(name, "/"))
	isSame := ok && rest == "" && !strings.HasSuffix(name, "/")
	isBelow := ok && strings.HasPrefix(rest, "/")
	return isSame || isBelow || name == ""
}

// containsWord returns whether an actor's name contains part as complete words: "uid=1000" does not match
// "uid=100".
func containsWord(name, part string) bool {
	inside := func(i int) bool {
		atEdge := i <= 0 || i >= len(name)
		return !atEdge && isWord(name[i-1]) && isWord(name[i])
	}
	for from := 0; ; {
		i := strings.Index(name[from:], part)
		if i < 0 {
			return false
		}
		i += from
		if !inside(i) && !inside(i+len(part)) {
			return true
		}
		from = i + 1
	}
}

func isWord(c byte) bool {
	digit := c >= '0' && c <= '9'
	lower, upper := c >= 'a' && c <= 'z', c >= 'A' && c <= 'Z'
	letter := lower || upper
	return digit || letter || c == '_'
}

// Proto converts a stored record for the API.
func Proto(r log.Record) (*varvev1.Record, error) {
	e, err := log.Unmarshal(r.Event)
	if err != nil {
		return nil, err
	}
	kind, err := log.KindOf(e)
	if err != nil {
		return nil, err
	}
	leaf := log.Leaf(r.Event)
	return &varvev1.Record{
		Revision: uint64(r.Revision), TimeUnixNs: r.TimeNS, Outcome: varvev1.Outcome(r.Outcome), Reason: r.Reason,
		Event: e, Chain: r.Chain[:], Leaf: leaf[:], Kind: kind.String(),
	}, nil
}
