package recorded

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"iter"
	"strings"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log"
)

// The streams of notes about the policies of other CNIs. GROUP/KIND/NAMESPACE/NAME follows, with "_" for no namespace.
// Of two such streams, the later one says whether the policy exists.
const (
	ForeignSet     = "kubernetes/policy/"
	ForeignDeleted = "kubernetes/deleted-policy/"
)

// Foreign is the content of such a note.
type Foreign struct {
	ForeignRef
	// Manifest is missing after a deletion, and if it does not fit. So may Diff be.
	Manifest json.RawMessage `json:"manifest,omitempty"`
	Digest   string          `json:"digest,omitempty"`
	Diff     string          `json:"diff,omitempty"`
}

// ForeignRef names a policy of another CNI.
type ForeignRef struct {
	Group     string `json:"group"`
	Kind      string `json:"kind"`
	Namespace string `json:"namespace,omitempty"`
	Name      string `json:"name"`
}

// Key returns NAMESPACE/NAME, or only the name.
func (r ForeignRef) Key() string { return strings.TrimPrefix(r.Namespace+"/"+r.Name, "/") }

func (r ForeignRef) String() string { return fmt.Sprintf("%s %s of %s", r.Kind, r.Key(), r.Group) }

const noNamespace = "_"

// Stream returns the stream with one of the two prefixes.
func (r ForeignRef) Stream(prefix string) string {
	namespace := r.Namespace
	if namespace == "" {
		namespace = noNamespace
	}
	return strings.Join([]string{prefix + r.Group, r.Kind, namespace, r.Name}, "/")
}

// Fitting returns a reference whose name fits into a stream.
func (r ForeignRef) Fitting() ForeignRef {
	if log.CheckNoteStream(r.Stream(ForeignDeleted)) != nil {
		r.Name = fmt.Sprintf("sha256-%.16x", sha256.Sum256([]byte(r.Name)))
	}
	return r
}

// ForeignNote says where the newest note about a policy is.
type ForeignNote struct {
	ForeignRef
	Revision log.Revision
	Deleted  bool
}

// ForeignAt returns the newest note about a policy. Without one, the policy counts as deleted.
func ForeignAt(view fsm.View, r ForeignRef) ForeignNote {
	set, deleted := view.StreamRevision("note/"+r.Stream(ForeignSet)), view.StreamRevision("note/"+r.Stream(ForeignDeleted))
	return ForeignNote{ForeignRef: r, Revision: max(set, deleted), Deleted: deleted >= set}
}

// ParseForeign returns the policy of a note's stream, if that has a prefix.
func ParseForeign(stream, prefix string) (ForeignRef, bool) {
	rest, ok := strings.CutPrefix(stream, prefix)
	if !ok || strings.Count(rest, "/") != 3 {
		return ForeignRef{}, false
	}
	parts := strings.Split(rest, "/")
	return ForeignRef{Group: parts[0], Kind: parts[1], Namespace: strings.TrimPrefix(parts[2], noNamespace), Name: parts[3]}, true
}

// ForeignPolicies yields the newest note about each policy, also about deleted ones.
func ForeignPolicies(view fsm.View) iter.Seq[ForeignNote] {
	return func(yield func(ForeignNote) bool) {
		for n := range view.Notes() {
			r, ok := ParseForeign(n.Stream, ForeignSet)
			if ok && !yield(ForeignAt(view, r)) {
				return
			}
		}
	}
}
