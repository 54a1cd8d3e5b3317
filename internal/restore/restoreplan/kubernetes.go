package restoreplan

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/vip"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// OfKubernetes reports whether the follower of Kubernetes manages an object. o may be nil.
func OfKubernetes(now fsm.View, o *eventpb.Object) bool {
	switch v := o.GetValue().(type) {
	case *eventpb.Object_Policy:
		return v.Policy.Uid != ""
	case *eventpb.Object_Service:
		return vip.FromKubernetes(v.Service.Set)
	case *eventpb.Object_Backends:
		x, ok := now.Service(fsm.ServiceRef{Namespace: v.Backends.Ref.Namespace, Name: v.Backends.Service})
		if !ok {
			return len(o.Sets) == 0
		}
		return vip.FromKubernetes(x.Set)
	case *eventpb.Object_Edge:
		return v.Edge.FromKubernetes
	case *eventpb.Object_Namespace, *eventpb.Object_Export, *eventpb.Object_NodeLabels:
		return true
	}
	return false
}

// Kubernetes returns what makes the changes ForKubernetes there: manifests to apply, and commands for the rest. source
// is the state that the objects come from, and manifestOf writes one as YAML.
func (p *Plan) Kubernetes(source fsm.View, manifestOf func(*eventpb.Object) string) (manifests string, commands []string) {
	var docs []string
	for _, c := range p.ForKubernetes {
		switch o := c.Object(); {
		case o.GetNodeLabels() != nil:
			commands = append(commands, labelCommand(c)...)
		case o.GetBackends() != nil && followsSelector(source, c):
		case c.To == nil:
			commands = append(commands, deleteCommand(o))
		default:
			docs = append(docs, "---\n"+manifestOf(o))
		}
	}
	return strings.Join(docs, ""), commands
}

// followsSelector reports whether Kubernetes writes an EndpointSlice by itself, or removes it with its service.
func followsSelector(source fsm.View, c Change) bool {
	list := c.Object().GetBackends()
	ref := fsm.ServiceRef{Namespace: list.Ref.Namespace, Name: list.Service}
	x, ok := source.Service(ref)
	hasSelector := ok && len(x.Set.Selector) > 0
	goesWithService := !ok && c.To == nil
	return hasSelector || goesWithService || ref.String() == "default/kubernetes"
}

func deleteCommand(o *eventpb.Object) string {
	var kind string
	switch v := o.Value.(type) {
	case *eventpb.Object_Namespace:
		return "kubectl delete namespace " + v.Namespace.Name + "  # this also deletes its pods and volume claims"
	case *eventpb.Object_Policy:
		kind = policy.KindName(v.Policy.Ref.Kind)
	case *eventpb.Object_Service:
		kind = "Service"
	case *eventpb.Object_Backends:
		kind = "EndpointSlice"
	case *eventpb.Object_Export:
		kind = "ServiceExport"
	case *eventpb.Object_Edge:
		kind = vip.Kinds()[v.Edge.Ref.Kind-1].Name
	}
	command := fmt.Sprintf("kubectl delete %s %s", strings.ToLower(kind), o.Stream[strings.LastIndex(o.Stream, "/")+1:])
	if namespace := namespaceOf(o); namespace != "" {
		command += " -n " + namespace
	}
	return command
}

// labelCommand returns no command for a node that had no labels: Kubernetes did not have it then.
func labelCommand(c Change) []string {
	if c.To == nil {
		return nil
	}
	const cordoned = "node.kubernetes.io/unschedulable" // the follower adds it
	name, from, to := c.To.GetNodeLabels().Name, c.From.GetNodeLabels().GetLabels(), c.To.GetNodeLabels().Labels
	var args, commands []string
	for _, key := range slices.Sorted(maps.Keys(to)) {
		switch was, had := from[key]; {
		case had && was == to[key]:
		case key == cordoned:
			commands = append(commands, "kubectl cordon "+name)
		default:
			args = append(args, key+"="+to[key])
		}
	}
	for _, key := range slices.Sorted(maps.Keys(from)) {
		switch _, stays := to[key]; {
		case stays:
		case key == cordoned:
			commands = append(commands, "kubectl uncordon "+name)
		default:
			args = append(args, key+"-")
		}
	}
	if len(args) > 0 {
		commands = append(commands, fmt.Sprintf("kubectl label node %s --overwrite %s", name, strings.Join(args, " ")))
	}
	return commands
}
