package shares

import (
	"maps"
	"strings"

	"go.yaml.in/yaml/v3"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/audit"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/input"
	"github.com/varve-net/varve/server/internal/serviceplan"
	"github.com/varve-net/varve/service"
)

// Unjudged returns an undecided group for each object of a replay's manifests that is no policy, can change
// what a client reaches, and differs from what the cluster has.
func Unjudged(req *varvev1.AuditReplayRequest, view fsm.View) (out []*varvev1.AuditReplayGroup) {
	for _, m := range append([]*varvev1.ReplayManifest{{Text: req.Manifest}}, req.Manifests...) {
		for o, err := range (input.File{Text: []byte(m.Text)}).Objects() {
			if err != nil { // the parser of policies has reported it
				break
			}
			changesService := o.Class == input.Service && !sameService(o, view)
			isNamespace := o.APIVersion == "v1" && o.Kind == "Namespace"
			if changesService || (isNamespace && !sameNamespace(o, view)) {
				out = append(out, &varvev1.AuditReplayGroup{
					From:    anything,
					To:      anything,
					Port:    anything,
					Was:     audit.Allowed.String(),
					Is:      undecided,
					Because: "a replay judges only policies; apply this object first, or take it out",
					Samples: []string{"any connection"},
					Missing: []string{"effect of " + o.Kind + " " + strings.TrimPrefix(o.Namespace+"/"+o.Name, "/")},
				})
			}
		}
	}
	return out
}

// sameService reports whether `varve service apply` would change nothing for an object.
func sameService(o input.Object, view fsm.View) bool {
	text, err := yaml.Marshal(o.Node)
	if err != nil {
		return false
	}
	parsed, err := service.Parse("", text)
	if err != nil {
		return false
	}
	return len(serviceplan.New(view, parsed).Events) == 0
}

// sameNamespace reports whether a Namespace has the labels that the cluster has for it.
func sameNamespace(o input.Object, view fsm.View) bool {
	var want, have map[string]string
	if n := input.Field(input.Field(o.Node, "metadata"), "labels"); n != nil && n.Decode(&want) != nil {
		return false
	}
	if n, ok := view.Namespace(o.Name); ok {
		have = maps.Clone(n.Labels)
	}
	const nameLabel = "kubernetes.io/metadata.name" // each namespace has it
	delete(want, nameLabel)
	delete(have, nameLabel)
	return maps.Equal(want, have)
}
