package adopt

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/api/access"
	"github.com/varve-net/varve/internal/kit/api/apierr"
	"github.com/varve-net/varve/internal/kit/trialnote"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// Try implements AdoptionService.
func (s *Service) Try(
	ctx context.Context, req *connect.Request[varvev1.TryPoliciesRequest],
) (*connect.Response[varvev1.TryPoliciesResponse], error) {
	byNamespace, err := notesOf(s.States.Log.View(), req.Msg)
	if err != nil {
		return nil, err
	}
	out := new(varvev1.TryPoliciesResponse)
	var events []*eventpb.Event
	var lastOf []int // indexes of events, by trial
	for _, namespace := range slices.Sorted(maps.Keys(byNamespace)) {
		notes := byNamespace[namespace]
		for _, n := range notes {
			events = append(events, n.Event())
		}
		lastOf = append(lastOf, len(events)-1)
		out.Trials = append(out.Trials, &varvev1.PolicyTrial{Namespace: namespace, Policies: uint32(notes[0].Of)})
	}
	results, err := s.Writer.AppendAs(ctx, access.ActorFrom(ctx), events...)
	if err != nil {
		return nil, err
	}
	for i, t := range out.Trials {
		t.Revision = uint64(results[lastOf[i]].Revision)
	}
	return connect.NewResponse(out), nil
}

// notesOf returns the notes for a request, by namespace.
func notesOf(view fsm.View, req *varvev1.TryPoliciesRequest) (map[string][]trialnote.Note, error) {
	if req.End != "" {
		if len(req.Manifests) > 0 {
			return nil, apierr.Invalid("end: cannot be combined with manifests")
		}
		if _, exists := lastNote(view, req.End); !exists {
			return nil, apierr.NotFound("end: namespace %.300q has no trial; `varve policy adopt` shows the trials", req.End)
		}
		return map[string][]trialnote.Note{req.End: {{Namespace: req.End}}}, nil
	}
	all, sources := map[string][]trialnote.Note{}, map[policy.Ref]string{}
	for _, m := range req.Manifests {
		policies, _, err := policy.Parse(m.Source, []byte(m.Text), policy.Options{Cluster: view.Cluster()})
		if err != nil {
			return nil, apierr.Invalid("%v", err)
		}
		for _, p := range policies {
			note, err := noteOf(m.Source, p)
			if earlier, isTwice := sources[p.Ref]; isTwice {
				err = fmt.Errorf("%s has it too; rename one", earlier)
			}
			if err != nil {
				return nil, apierr.Invalid("%s: policy %s: %v", m.Source, p.Ref, err)
			}
			all[note.Namespace], sources[p.Ref] = append(all[note.Namespace], note), m.Source
		}
	}
	if len(all) == 0 {
		return nil, apierr.Invalid("manifests: they have no policy; write some with `varve policy suggest --dir`")
	}
	for _, notes := range all {
		for i := range notes {
			notes[i].Of = len(notes)
		}
	}
	return all, nil
}

func noteOf(source string, p *policy.Policy) (trialnote.Note, error) {
	n := trialnote.Note{Namespace: p.Ref.Namespace, Policy: p.Ref.String(), Source: source, Manifest: policy.StoredManifest(p.Set)}
	switch {
	case n.Namespace == "":
		return n, errors.New("a trial is for one namespace; test a cluster-wide object with `varve audit replay`")
	case n.Manifest == "" || len(n.Event().GetNote().Json) >= log.MaxNoteBytes-len("1000"):
		return n, fmt.Errorf("a trial takes at most %d bytes of one policy; split it", log.MaxNoteBytes)
	}
	return n, nil
}

func lastNote(view fsm.View, namespace string) (*fsm.Note, bool) {
	stream := trialnote.Prefix + namespace
	for n := range view.NotesBelow(stream) {
		return n, n.Stream == stream
	}
	return nil, false
}

// trial has the policies that are tried on a namespace.
type trial struct {
	sinceNS   int64
	manifests []*varvev1.ReplayManifest
	// folder is that of its first file.
	folder string
}

// errNoTrial says that a namespace has none.
var errNoTrial = errors.New("no trial")

// readTrial returns errNoTrial also if the log has deleted the trial's notes.
func (s *Service) readTrial(ctx context.Context, view fsm.View, namespace string) (*trial, error) {
	last, exists := lastNote(view, namespace)
	if !exists {
		return nil, errNoTrial
	}
	t := &trial{sinceNS: last.TimeNS}
	for at, left := last.Revision, 1; left > 0; at, left = at-1, left-1 {
		n, err := s.readNote(ctx, at)
		if err != nil {
			return nil, err
		}
		if n.Of <= 0 || n.Namespace != namespace {
			return nil, errNoTrial
		}
		if at == last.Revision {
			left = n.Of
		}
		t.manifests, t.folder = append(t.manifests, &varvev1.ReplayManifest{Source: n.Source, Text: n.Manifest}), path.Dir(n.Source)
	}
	return t, nil
}

func (s *Service) readNote(ctx context.Context, at log.Revision) (trialnote.Note, error) {
	r, err := s.States.Past.Record(ctx, at)
	if errors.Is(err, log.ErrCompacted) {
		return trialnote.Note{}, errNoTrial
	}
	if err != nil {
		return trialnote.Note{}, err
	}
	e, err := log.Unmarshal(r.Event)
	n, _ := trialnote.Read(e) // any other event has no policies
	return n, err
}

// digestOf returns a hash of some stored manifests, whatever their order and their files.
func digestOf(manifests []*varvev1.ReplayManifest) string {
	var texts []string
	for _, m := range manifests {
		texts = append(texts, m.Text)
	}
	slices.Sort(texts)
	sum := sha256.Sum256([]byte(strings.Join(texts, "\x00")))
	return hex.EncodeToString(sum[:])
}
