package manifests

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/gitops"
	"github.com/varve-net/varve/internal/kit/podports"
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

// namedPorts returns the named ports of a pod, sorted.
func namedPorts(spec *yaml.Node) ([]fsm.NamedPort, error) {
	containers, err := containerPorts(gitops.Items(spec, "containers"))
	if err != nil {
		return nil, err
	}
	initContainers, err := containerPorts(gitops.Items(spec, "initContainers"))
	if err != nil {
		return nil, err
	}
	return podports.Named(containers, initContainers), nil
}

func containerPorts(containers []*yaml.Node) (all []podports.Container, err error) {
	for _, container := range containers {
		c := podports.Container{RestartPolicy: gitops.Text(container, "restartPolicy")}
		for _, n := range gitops.Items(container, "ports") {
			protocol := gitops.Text(n, "protocol")
			p := fsm.NamedPort{Name: strings.ToLower(gitops.Text(n, "name")), Protocol: podports.Protocol(strings.ToUpper(protocol))}
			if p.Name == "" {
				continue
			}
			if decode(input.Field(n, "containerPort"), &p.Port) != nil || p.Port == 0 || p.Protocol == 0 {
				return nil, &input.Error{
					Line:    n.Line,
					Problem: fmt.Sprintf("port %.64q: %.64q of %.64q is no port", p.Name, gitops.Text(n, "containerPort"), cmp.Or(protocol, "TCP")),
					Remedy:  "give a containerPort from 1 to 65535, of TCP, UDP or SCTP",
				}
			}
			c.Ports = append(c.Ports, p)
		}
		all = append(all, c)
	}
	return all, nil
}
