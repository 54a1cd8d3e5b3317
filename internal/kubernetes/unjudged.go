package kubernetes

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/index"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/policy"
)

// unjudged is the content of the note [recorded.NoteUnjudged].
type unjudged map[string]string

// add keeps one text for each key, whatever the order of the calls.
func (u unjudged) add(key, what string) {
	if first, ok := u[key]; !ok || what < first {
		u[key] = what
	}
}

// addPolicies adds the policies that the log lacks, or has only in part.
func (u unjudged) addPolicies(found []finding) {
	for i := range found {
		f := &found[i]
		isPolicy := slices.ContainsFunc(policyKinds, func(p policyKind) bool { return policy.KindName(p.kind) == f.about.Kind })
		switch {
		case f.problem == problemUnchecked:
			u.add(f.about.Namespace, fmt.Sprintf("the kind %s (the recorder may not list it)", f.about.Kind))
		case isPolicy && f.problem.lacksInLog():
			u.add(f.about.Namespace, "all of "+f.object())
		}
	}
}

// addLabelled adds the Nodes, Namespaces and pods that the log lacks, or has only in part.
func (u unjudged) addLabelled(view fsm.View, sources []*source, found []finding) {
	own := unjudged{}
	for i := range found {
		f := &found[i]
		if !f.problem.lacksInLog() {
			continue
		}
		switch what := "all of " + f.object(); f.about.Kind {
		case "Namespace":
			own.add(f.about.Name, what)
		case "Pod":
			own.add(recorded.PodKey(fsm.EndpointRef{Namespace: f.about.Namespace, Name: f.about.Name}), what)
		case "Node":
			own.add(recorded.NodeKey(f.about.Name), what)
			if w := sourceNamed(sources, nodesName).wanted(f.about.Name); w != nil {
				u.addUnknown(view, slices.Concat(w.internal, w.addresses), what)
			}
		}
	}
	pods := sourceNamed(sources, podsName)
	if len(own) == 0 {
		pods.dropFeed("unconnected")
		return
	}
	for key, what := range own {
		u.add(key, what)
	}
	// A pod has no endpoint while the log refuses the pod, its Namespace or its Node.
	unconnected := pods.feed("unconnected")
	unconnected.followLog(view, fsm.ChangeEndpoint)
	unconnected.visit(func(name string, w *desired) bool {
		ref := fsm.ParseEndpointRef(name)
		if _, ok := view.Endpoint(ref); ok {
			return false
		}
		for _, key := range []string{recorded.PodKey(ref), ref.Namespace, recorded.NodeKey(w.event.GetWorkloadSet().Node)} {
			if what, ok := own[key]; ok {
				u.add(recorded.PodKey(ref), what)
				u.addUnknown(view, w.addresses, what)
			}
		}
		return true
	})
}

// addUnknown adds those of some addresses that the log would take for the world's.
func (u unjudged) addUnknown(view fsm.View, addresses []netip.Addr, what string) {
	for _, a := range addresses {
		_, ofEndpoint := view.EndpointAt(a)
		_, ofNode := view.NodeWithAddress(a)
		if !ofEndpoint && !ofNode {
			u.add(recorded.AddressKey(a), what)
		}
	}
}

// addServices adds the Services of which the log lacks something, and the policies that may select their backends.
func (u unjudged) addServices(view fsm.View, sources []*source, found []finding) {
	var first string
	for i := range found {
		f := &found[i]
		resource := map[string]string{"Service": servicesResource.Resource, "EndpointSlice": slicesResource.Resource}[f.about.Kind]
		if resource == "" || !f.problem.lacksInLog() {
			continue
		}
		w := sourceNamed(sources, resource).wanted(f.about.Namespace + "/" + f.about.Name)
		if w == nil || w.service.Name == "" {
			continue
		}
		what := "all of " + f.object()
		u.add(recorded.ServiceKey(w.service), what)
		for _, a := range w.addresses {
			u.add(recorded.AddressKey(a), what)
		}
		if first == "" || what < first {
			first = what
		}
	}
	if first == "" {
		return
	}
	for _, p := range toServices.In(view) {
		u.add(p.Policy.Ref.Namespace, first)
	}
}

var toServices = index.Policies(func(p *fsm.Policy) bool {
	return p.Policy.RefersTo(func(peer *policy.Peer) bool { return peer.Service != nil })
})

// text returns the JSON of the note. If that is too long, it names all nodes, and else the whole cluster.
func (u unjudged) text() string {
	ofAllNodes := unjudged{}
	for key, what := range u {
		if strings.HasPrefix(key, recorded.NodeKey("")) {
			key = recorded.AllNodesKey
		}
		ofAllNodes.add(key, what)
	}
	for _, content := range []unjudged{u, ofAllNodes} {
		if text, _ := json.Marshal(content); len(text) <= log.MaxNoteBytes { // texts always have JSON
			return string(text)
		}
	}
	text, _ := json.Marshal(unjudged{"": slices.Min(slices.Collect(maps.Values(u)))}) // texts always have JSON
	return string(text)
}

// noteUnjudged appends a note unless the log says the same already. since is when it may have begun to hold, or zero.
func (c *copying) noteUnjudged(ctx context.Context, u unjudged, since time.Time) error {
	var err error
	text := u.text()
	switch noted := recorded.HasUnjudged(c.Log.View()); {
	case len(u) == 0 && noted:
		err = c.noteLate(ctx, recorded.NoteAllJudged, text, since)
	case len(u) > 0 && (!noted || text != c.unjudged):
		err = c.noteLate(ctx, recorded.NoteUnjudged, text, since)
	}
	if err == nil {
		c.unjudged = text
	}
	return err
}
