package convert

import (
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/traffic"
)

// PolicySource converts the text of a policy, with its marks.
func PolicySource(s *traffic.Source) *varvev1.PolicySource {
	out := &varvev1.PolicySource{Ref: s.Ref.PB(), Name: s.Ref.String(), Revision: uint64(s.Revision), Yaml: s.YAML}
	for _, m := range s.Marks {
		out.Marks = append(out.Marks, &varvev1.PolicyMark{First: uint32(m.First), Last: uint32(m.Last), Allows: m.Allows, Text: m.Text})
	}
	return out
}
