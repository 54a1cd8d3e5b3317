package restoreplan

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/vip"
	"github.com/varve-net/varve/internal/x/phrase"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// Scope chooses the objects of a restore.
type Scope struct {
	// An object must match one of kinds and one of namespaces. An empty list matches all.
	kinds, namespaces, except []term
	// outside is the reason for an object that does not match.
	outside string
}

// notChosen is the reason for an object outside the scope of a restore without flags.
const notChosen = "needs --all or --only"

// CheckChosen returns an error if a plan leaves objects out that the caller has not asked to leave out.
func (p *Plan) CheckChosen() error {
	var streams []string
	for _, c := range p.LeftOut {
		if c.Reason == notChosen {
			streams = append(streams, c.Object().Stream)
		}
	}
	if len(streams) == 0 {
		return nil
	}
	const maxNamed = 5
	return fmt.Errorf("besides policies and namespaces, these objects differ: %s; give --all to restore them too, "+
		"or --only namespace,policy to leave them as they are; nothing was changed", phrase.List(streams, maxNamed))
}

type term func(*eventpb.Object) bool

// Kinds returns the names of the kinds that a scope can choose.
func Kinds() (names []string) {
	for _, t := range fsm.Tables() {
		if t.HasObjects() {
			names = append(names, t.Kind)
		}
	}
	for _, k := range vip.Kinds() {
		names = append(names, log.EdgeKindName(k.Kind))
	}
	return names
}

// NewScope reads the flags of a restore. Without all and only, the scope has policies and namespaces. A stream or a
// namespace must match an object of one of the views, if there are any, so that a typing mistake is noticed.
func NewScope(all bool, only, except []string, views ...fsm.View) (*Scope, error) {
	s := &Scope{outside: "--only does not choose it"}
	switch {
	case all && len(only) > 0:
		return nil, errors.New("only: give it or all, not both")
	case !all && len(only) == 0:
		only, s.outside = []string{"namespace", "policy"}, notChosen
	}
	for _, text := range only {
		t, err := parseTerm(text, views)
		if err != nil {
			return nil, fmt.Errorf("only: %w", err)
		}
		if strings.HasPrefix(text, namespaceStreams) {
			s.namespaces = append(s.namespaces, t)
		} else {
			s.kinds = append(s.kinds, t)
		}
	}
	for _, text := range except {
		t, err := parseTerm(text, views)
		if err != nil {
			return nil, fmt.Errorf("except: %w", err)
		}
		s.except = append(s.except, t)
	}
	return s, nil
}

const namespaceStreams = "namespace/"

func parseTerm(text string, views []fsm.View) (term, error) {
	for _, t := range fsm.Tables() {
		isNamed := text == t.Kind || text == t.Kind+"s" || text == t.Name
		if t.HasObjects() && isNamed {
			return func(o *eventpb.Object) bool { return o.Kind == t.Kind }, nil
		}
	}
	if k, ok := vip.FindKind(strings.TrimSuffix(text, "s")); ok {
		return func(o *eventpb.Object) bool { return o.GetEdge().GetRef().GetKind() == k.Kind }, nil
	}
	if !strings.Contains(text, "/") {
		return nil, fmt.Errorf("%q is no kind; give one of %s, or namespace/NAME, or a stream such as service/shop/web",
			text, strings.Join(Kinds(), ", "))
	}
	t := func(o *eventpb.Object) bool { return o.Stream == text || o.Stream == "edge/"+text }
	if name, ok := strings.CutPrefix(text, namespaceStreams); ok && name != "" {
		t = func(o *eventpb.Object) bool { return namespaceOf(o) == name }
	}
	if len(views) == 0 {
		return t, nil
	}
	for _, v := range views {
		for o := range v.Objects() {
			if t(o) {
				return t, nil
			}
		}
	}
	return nil, fmt.Errorf("%q matches no object, now or then; --all --dry-run shows the streams that differ", text)
}

// namespaceOf returns "" for an object of the whole cluster.
func namespaceOf(o *eventpb.Object) string {
	return cmp.Or(
		o.GetNamespace().GetName(),
		o.GetPolicy().GetRef().GetNamespace(),
		o.GetService().GetSet().GetRef().GetNamespace(),
		o.GetBackends().GetRef().GetNamespace(),
		o.GetExport().GetRef().GetNamespace(),
		o.GetAssertion().GetRef().GetNamespace(),
	)
}

// Excludes says why an object is not in the scope, or returns "".
func (s *Scope) Excludes(o *eventpb.Object) string {
	matches := func(terms []term) bool { return slices.ContainsFunc(terms, func(t term) bool { return t(o) }) }
	switch {
	case s == nil:
		return ""
	case matches(s.except):
		return "--except names it"
	case len(s.kinds) > 0 && !matches(s.kinds), len(s.namespaces) > 0 && !matches(s.namespaces):
		return s.outside
	}
	return ""
}
