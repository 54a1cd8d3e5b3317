package kubeundo

import (
	"cmp"
	"context"
	"maps"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/cli/exit"
	"github.com/varve-net/varve/internal/kit/kubeapi"
	"github.com/varve-net/varve/internal/kit/objectpatch"
	"github.com/varve-net/varve/internal/kit/podports"
	"github.com/varve-net/varve/log/author"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/verdict/finding"
)

// maxOwners is the longest chain from a pod to its workload: a Job and a CronJob, or a ReplicaSet and a Deployment.
const maxOwners = 2

// workloadKinds are the owners whose templates an undo changes. The owner of one of them, such as an operator, is only named.
var workloadKinds = []string{"ReplicaSet", "Deployment", "StatefulSet", "DaemonSet", "Job", "CronJob", "Rollout"}

type ownerReference struct {
	APIVersion string `json:"apiVersion"`
	Kind       string `json:"kind"`
	Name       string `json:"name"`
	UID        string `json:"uid"`
	Controller bool   `json:"controller"`
}

// controllerOf returns the zero value for an object without a controller.
func controllerOf(object objectpatch.Object) ownerReference {
	var all []ownerReference
	decodeInto(objectpatch.Child(object, "metadata")["ownerReferences"], &all)
	if i := slices.IndexFunc(all, func(r ownerReference) bool { return r.Controller }); i >= 0 {
		return all[i]
	}
	return ownerReference{}
}

// moveToTemplate turns the step of a pod into that of its workload. A pod without one keeps its step.
func (b *Batch) moveToTemplate(ctx context.Context, s *step) error {
	for range maxOwners {
		owner := controllerOf(s.object)
		if !slices.Contains(workloadKinds, owner.Kind) {
			break
		}
		s.ref = kubeapi.Ref{APIVersion: owner.APIVersion, Kind: owner.Kind, Namespace: s.ref.Namespace, Name: owner.Name}
		s.object = nil
		if err := b.api.Do(ctx, kubeapi.Request{Path: s.ref.Path()}, &s.object); err != nil {
			return err
		}
	}
	before, after := s.patch.TemplateBefore, s.patch.TemplateAfter
	versions, err := b.templateVersions(ctx, s)
	if err != nil {
		return err
	}
	// Take the newest step of the history that has made the change. It has the other fields of that write too.
	for i := len(versions) - 1; i > 0; i-- {
		if gives(versions[i], after, before) && gives(versions[i-1], before, after) {
			b.useTemplates(s, versions[i-1], versions[i])
			return nil
		}
	}
	if before.ServiceAccount != after.ServiceAccount || !slices.Equal(portsOf(before), portsOf(after)) {
		return exit.Nof("Kubernetes has no earlier template with the former ports and service account; apply the earlier manifest")
	}
	if s.ref.Kind != "Pod" {
		s.patch.Inferred = true
		b.useTemplates(s, objectpatch.Labelled(before.Labels), objectpatch.Labelled(after.Labels))
	}
	return nil
}

// useTemplates makes a step undo the change from one template to another, and names who has made it.
func (b *Batch) useTemplates(s *step, before, after objectpatch.Object) {
	path := []string{"spec", "template"}
	if s.ref.Kind == "CronJob" {
		path = []string{"spec", "jobTemplate", "spec", "template"}
	}
	write := objectpatch.NewWrite(objectpatch.With(nil, before, path...), objectpatch.With(nil, after, path...))
	s.patch.Writes = []*eventpb.ObjectWrite{write}
	_, set := objectpatch.Changed(objectpatch.Child(before, "metadata", "labels"), objectpatch.Child(after, "metadata", "labels"))
	for _, key := range slices.Sorted(maps.Keys(set)) {
		if w, ok := writerOf(s.object, strings.Join(path, ".")+".metadata.labels."+key); ok {
			s.patch.Actor = author.Manager(w.Manager)
			found := finding.TemplateWriter{Subject: s.ref.String(), Author: w.Manager, TimeNS: w.Time.UnixNano()}
			if !slices.Contains(b.Findings, finding.Finding(found)) {
				b.Findings = append(b.Findings, found)
			}
			return
		}
	}
}

// templateVersions returns the templates that Kubernetes keeps of a workload, the oldest first.
func (b *Batch) templateVersions(ctx context.Context, s *step) ([]objectpatch.Object, error) {
	history := kubeapi.Ref{APIVersion: "apps/v1", Namespace: s.ref.Namespace}
	switch s.ref.Kind {
	case "Deployment":
		history.Kind = "ReplicaSet"
	case "StatefulSet", "DaemonSet":
		history.Kind = "ControllerRevision"
	default:
		return nil, nil
	}
	var selector []string
	for key := range objectpatch.Child(s.object, "spec", "selector", "matchLabels") {
		selector = append(selector, key+"="+textAt(s.object, "spec", "selector", "matchLabels", key))
	}
	var list struct {
		Items []objectpatch.Object `json:"items"`
	}
	request := kubeapi.Request{Path: history.Path(), Query: url.Values{"labelSelector": {strings.Join(selector, ",")}}}
	if err := b.api.Do(ctx, request, &list); err != nil {
		return nil, err
	}
	uid := textAt(s.object, "metadata", "uid")
	own := slices.DeleteFunc(list.Items, func(o objectpatch.Object) bool { return controllerOf(o).UID != uid })
	slices.SortFunc(own, func(a, b objectpatch.Object) int { return cmp.Compare(revisionOf(a), revisionOf(b)) })
	for i, o := range own {
		own[i] = templateOf(o)
	}
	return own, nil
}

// revisionOf returns the number of a ReplicaSet or a ControllerRevision in the history of its workload.
func revisionOf(o objectpatch.Object) float64 {
	if number, ok := o["revision"].(float64); ok {
		return number
	}
	number, _ := strconv.ParseFloat(textAt(o, "metadata", "annotations", "deployment.kubernetes.io/revision"), 64) // 0: the oldest
	return number
}

// templateOf returns the template in a ReplicaSet or a ControllerRevision, without what its controller has added.
func templateOf(o objectpatch.Object) objectpatch.Object {
	if data := objectpatch.Child(o, "data"); data != nil {
		o = data
	}
	template := objectpatch.Child(o, "spec", "template")
	delete(template, "$patch")
	delete(objectpatch.Child(template, "metadata", "labels"), "pod-template-hash")
	return template
}

// podTemplate has the fields of a template that decide the traits of its pods.
type podTemplate struct {
	Metadata struct {
		Labels map[string]string `json:"labels"`
	} `json:"metadata"`
	Spec struct {
		ServiceAccountName string      `json:"serviceAccountName"`
		InitContainers     []container `json:"initContainers"`
		Containers         []container `json:"containers"`
	} `json:"spec"`
}

type container struct {
	RestartPolicy string `json:"restartPolicy"`
	Ports         []struct {
		Name     string `json:"name"`
		Protocol string `json:"protocol"`
		Number   uint16 `json:"containerPort"`
	} `json:"ports"`
}

func containerPorts(containers []container) []podports.Container {
	all := make([]podports.Container, len(containers))
	for i, c := range containers {
		all[i].RestartPolicy = c.RestartPolicy
		for _, p := range c.Ports {
			all[i].Ports = append(all[i].Ports, fsm.NamedPort{Name: p.Name, Protocol: podports.Protocol(p.Protocol), Port: p.Number})
		}
	}
	return all
}

// gives reports whether a template gives its pods some traits, as far as these differ from other ones.
func gives(template objectpatch.Object, traits, other *eventpb.EndpointUpdated) bool {
	var t podTemplate
	decodeInto(template, &t)
	own, others := objectpatch.Changed(objectpatch.Labelled(traits.Labels), objectpatch.Labelled(other.Labels))
	for _, differing := range []objectpatch.Object{own, others} {
		for key := range objectpatch.Child(differing, "metadata", "labels") {
			value, has := t.Metadata.Labels[key]
			if want, wants := traits.Labels[key]; has != wants || value != want {
				return false
			}
		}
	}
	ports := podports.Named(containerPorts(t.Spec.Containers), containerPorts(t.Spec.InitContainers))
	for _, p := range slices.Concat(portsOf(traits), portsOf(other)) {
		wants := slices.Contains(portsOf(traits), p)
		if wants != slices.Contains(portsOf(other), p) && wants != slices.Contains(ports, p) {
			return false
		}
	}
	return traits.ServiceAccount == other.ServiceAccount || traits.ServiceAccount == cmp.Or(t.Spec.ServiceAccountName, "default")
}

func portsOf(traits *eventpb.EndpointUpdated) (ports []fsm.NamedPort) {
	for _, p := range traits.NamedPorts {
		ports = append(ports, fsm.NamedPort{Name: p.Name, Protocol: uint8(p.Protocol), Port: uint16(p.Port)})
	}
	return ports
}
