package manifests

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/gitops"
	"github.com/varve-net/varve/internal/x/input"
	"github.com/varve-net/varve/policy"
)

type workloadKey struct{ namespace, name, kind string }

// workload is what policies see of the pods of a manifest.
type workload struct {
	labels      map[string]string
	account     string
	ports       []fsm.NamedPort
	hostNetwork bool
	owners      []workloadKey
}

var protocols = map[string]uint8{"": policy.ProtoTCP, "TCP": policy.ProtoTCP, "UDP": policy.ProtoUDP, "SCTP": policy.ProtoSCTP}

func (s *Side) addWorkload(file string, o input.Object) (err error) {
	metadata, template := input.Field(o.Node, "metadata"), o.PodTemplate()
	key := workloadKey{cmp.Or(o.Namespace, policy.DefaultName), cmp.Or(o.Name, gitops.Text(metadata, "generateName")), o.Kind}
	if key.name == "" || template == nil {
		return &input.Error{
			Line:    o.Line,
			Problem: gitops.NameOf(o) + ": lacks its name or the template of its pods",
			Remedy:  "give whole objects, not patches",
		}
	}
	spec := input.Field(template, "spec")
	w := &workload{account: cmp.Or(gitops.Text(spec, "serviceAccountName"), gitops.Text(spec, "serviceAccount"))}
	w.labels, err = labelsOf(template)
	if err != nil {
		return err
	}
	if err := decode(input.Field(spec, "hostNetwork"), &w.hostNetwork); err != nil {
		return err
	}
	w.ports, err = namedPorts(spec)
	if err != nil {
		return err
	}
	if o.Kind == "Job" { // Kubernetes adds these
		w.labels["job-name"], w.labels["batch.kubernetes.io/job-name"] = key.name, key.name
	}
	for _, owner := range gitops.Items(metadata, "ownerReferences") {
		w.owners = append(w.owners, workloadKey{key.namespace, gitops.Text(owner, "name"), gitops.Text(owner, "kind")})
	}
	s.claim(fmt.Sprintf("%s %s/%s", key.kind, key.namespace, key.name), place{
		file:      file,
		namespace: key.namespace,
		class:     workloadObject,
		digest:    sha256.Sum256(fmt.Appendf(nil, "%#v", *w)), // another image makes no other copy
		put:       func(s *Side) { s.workloads[key] = w },
	})
	return nil
}

// namedPorts returns the ports of a pod, sorted. If two containers use one name, the first one counts.
func namedPorts(spec *yaml.Node) (ports []fsm.NamedPort, err error) {
	for _, container := range slices.Concat(gitops.Items(spec, "initContainers"), gitops.Items(spec, "containers")) {
		for _, n := range gitops.Items(container, "ports") {
			p := fsm.NamedPort{Name: strings.ToLower(gitops.Text(n, "name")), Protocol: protocols[strings.ToUpper(gitops.Text(n, "protocol"))]}
			if p.Name == "" {
				continue
			}
			if decode(input.Field(n, "containerPort"), &p.Port) != nil || p.Port == 0 || p.Protocol == 0 {
				return nil, &input.Error{
					Line: n.Line,
					Problem: fmt.Sprintf("port %.64q: %.64q of %.64q is no port",
						p.Name, gitops.Text(n, "containerPort"), cmp.Or(gitops.Text(n, "protocol"), "TCP")),
					Remedy: "give a containerPort from 1 to 65535, of TCP, UDP or SCTP",
				}
			}
			ports = append(ports, p)
		}
	}
	compare := func(a, b fsm.NamedPort) int {
		return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.Protocol, b.Protocol))
	}
	slices.SortStableFunc(ports, compare)
	return slices.CompactFunc(ports, func(a, b fsm.NamedPort) bool { return compare(a, b) == 0 }), nil
}
