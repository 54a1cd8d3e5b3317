package gitops

import (
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/restore"
	"github.com/varve-net/varve/log/eventpb"
)

// ListedObjects returns an object with its manifest. It reads the manifest again, and says so if that is not the object.
func ListedObjects(view fsm.View, o *eventpb.Object) *varvev1.ListedObject {
	listed := &varvev1.ListedObject{Stream: o.Stream, Sets: o.Sets, Manifest: restore.OfObject(o)}
	if listed.Manifest == "" {
		listed.Inexact = "the log has its rules, but no manifest"
		return listed
	}
	r := applyReader{ApplyDefaults: ApplyDefaults{Cluster: view.Cluster()}, source: "its manifest"}
	r.file([]byte(listed.Manifest))
	switch {
	case len(r.errs) > 0:
		listed.Inexact = r.errs[0].Error()
	case len(r.objects) != 1 || r.objects[0].Stream != o.Stream || !isInForce(view, o, r.objects[0].Object):
		listed.Inexact = "it has fields that its manifest lacks, and applying that would change it"
	}
	return listed
}
