package convert

import (
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/tenant"
)

// Limit converts a reader's limit to the API's message.
func Limit(l *tenant.Limit) *varvev1.ReaderLimit {
	return &varvev1.ReaderLimit{AllNamespaces: l.All, Namespaces: l.Namespaces(), SinceUnixNs: l.SinceNS}
}

// LimitOf is the inverse of [Limit]. It returns nil for nil.
func LimitOf(pb *varvev1.ReaderLimit) *tenant.Limit {
	if pb == nil {
		return nil
	}
	l := &tenant.Limit{All: pb.AllNamespaces, SinceNS: map[string]int64{}}
	for _, name := range pb.Namespaces {
		l.SinceNS[name] = pb.SinceUnixNs[name]
	}
	return l
}
