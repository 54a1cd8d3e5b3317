package connectivity

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// survey is what the test reads of the cluster before it makes anything.
type survey struct {
	// template has the image, the pull policy and the pull secrets.
	template corev1.PodSpec
	// agents has the pods of the agents, by node.
	agents map[string]corev1.Pod
	// allNodes are those of the cluster, and nodes the one or two that get pods.
	allNodes, nodes []corev1.Node
	dns             *corev1.Service // nil if there is none
	// outside is HOST:PORT of a server beyond the pod network, or empty if none is known.
	outside string
}

const agentContainer = "agent"

// path returns that of a resource of the core group in a namespace.
func path(namespace, resource string) string {
	return "/api/v1/namespaces/" + namespace + "/" + resource
}

func (r *run) get(ctx context.Context, path string, answer any) error {
	return r.Cluster.Call(ctx, http.MethodGet, path, nil, answer)
}

func (r *run) takeSurvey(ctx context.Context) error {
	for _, step := range []func(context.Context) error{r.findImage, r.findAgents, r.findNodes, r.findDNS, r.findOutside} {
		if err := step(ctx); err != nil {
			return err
		}
	}
	return nil
}

func (r *run) findImage(ctx context.Context) error {
	var set struct {
		Spec struct{ Template corev1.PodTemplateSpec }
	}
	err := r.get(ctx, "/apis/apps/v1/namespaces/"+r.Home+"/daemonsets/varve", &set)
	if err != nil && !apierrors.IsNotFound(err) {
		return fmt.Errorf("DaemonSet %s/varve: %w", r.Home, err)
	}
	r.template = set.Spec.Template.Spec
	agent := agentOf(r.template)
	agent.Image = cmp.Or(r.Image, agent.Image)
	if agent.Image == "" {
		return fmt.Errorf("the namespace %s has no DaemonSet varve; set $VARVE_NAMESPACE, or give --image to test another CNI", r.Home)
	}
	r.template.Containers = []corev1.Container{agent}
	return nil
}

// agentOf returns the container of the agent, or the zero value.
func agentOf(spec corev1.PodSpec) corev1.Container {
	for _, c := range spec.Containers {
		if c.Name == agentContainer {
			return c
		}
	}
	return corev1.Container{}
}

func (r *run) findAgents(ctx context.Context) error {
	var list corev1.PodList
	if err := r.get(ctx, path(r.Home, "pods?labelSelector=k8s-app%3Dvarve"), &list); err != nil {
		return fmt.Errorf("pods of the agents: %w", err)
	}
	r.agents = map[string]corev1.Pod{}
	for _, p := range list.Items {
		// During a rollout a node may have two.
		if p.Spec.NodeName != "" && !r.agentRuns(p.Spec.NodeName) {
			r.agents[p.Spec.NodeName] = p
		}
	}
	return nil
}

func (s *survey) hasAgent(node string) bool {
	_, ok := s.agents[node]
	return ok
}

func (s *survey) agentRuns(node string) bool {
	p := s.agents[node]
	return p.Status.Phase == corev1.PodRunning && p.DeletionTimestamp == nil
}

func (r *run) findNodes(ctx context.Context) error {
	var all, selected corev1.NodeList
	if err := r.get(ctx, "/api/v1/nodes", &all); err != nil {
		return fmt.Errorf("nodes: %w", err)
	}
	r.allNodes = all.Items
	if len(r.Nodes) > 0 {
		return r.takeNamedNodes()
	}
	if r.NodeSelector == "" {
		selected.Items = slices.Clone(all.Items)
	} else if err := r.get(ctx, "/api/v1/nodes?labelSelector="+url.QueryEscape(r.NodeSelector), &selected); err != nil {
		return fmt.Errorf("--node-selector: %w", err)
	}
	usable := slices.DeleteFunc(selected.Items, func(n corev1.Node) bool { return !isUsable(n) })
	switch {
	case len(usable) == 0 && r.NodeSelector != "":
		return fmt.Errorf("--node-selector: no ready Linux node has %s; see `kubectl get nodes --show-labels`", r.NodeSelector)
	case len(usable) == 0:
		return errors.New("no Linux node is ready; see `kubectl describe nodes`")
	}
	slices.SortStableFunc(usable, func(a, b corev1.Node) int { return cmp.Compare(r.drawbacks(a), r.drawbacks(b)) })
	r.nodes = usable[:min(len(usable), 2)]
	if r.SingleNode {
		r.nodes = usable[:1]
	}
	return nil
}

func (r *run) takeNamedNodes() error {
	for _, name := range r.Nodes {
		i := slices.IndexFunc(r.allNodes, func(n corev1.Node) bool { return n.Name == name })
		if i < 0 || !isUsable(r.allNodes[i]) {
			return fmt.Errorf("--nodes: %s is no ready Linux node; see `kubectl get nodes`", name)
		}
		r.nodes = append(r.nodes, r.allNodes[i])
	}
	return nil
}

func isUsable(n corev1.Node) bool {
	ready := slices.ContainsFunc(n.Status.Conditions, func(c corev1.NodeCondition) bool {
		return c.Type == corev1.NodeReady && c.Status == corev1.ConditionTrue
	})
	return ready && n.Status.NodeInfo.OperatingSystem == "linux"
}

// drawbacks orders the nodes: first those with an agent, and among them those that get ordinary pods.
func (s *survey) drawbacks(n corev1.Node) int {
	switch {
	case !s.hasAgent(n.Name):
		return 2
	case len(n.Spec.Taints) > 0:
		return 1
	}
	return 0
}

func (s *survey) nodeNames() (names []string) {
	for _, n := range s.nodes {
		names = append(names, n.Name)
	}
	return names
}

// findDNS looks for the name that most installations give the Service, and else for their label.
func (r *run) findDNS(ctx context.Context) error {
	var list corev1.ServiceList
	if err := r.get(ctx, path(metav1.NamespaceSystem, "services"), &list); err != nil {
		return fmt.Errorf("the DNS Service: %w", err)
	}
	for _, s := range list.Items {
		labelled := s.Labels["k8s-app"] == "kube-dns" && s.Spec.ClusterIP != corev1.ClusterIPNone
		if s.Name == "kube-dns" || (labelled && r.dns == nil) {
			r.dns = &s
		}
	}
	return nil
}

// findOutside takes the API server's own address if the user has named no target. The kubeconfig may have one that only this machine knows.
func (r *run) findOutside(ctx context.Context) error {
	r.outside = r.ExternalTarget
	if r.outside != "" || !r.Filter.Has(outsideCheck) {
		return nil
	}
	var slice struct {
		Endpoints []struct{ Addresses []string }
		Ports     []struct{ Port int }
	}
	err := r.get(ctx, "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices/kubernetes", &slice)
	if err != nil && !apierrors.IsNotFound(err) {
		return fmt.Errorf("the address of the API server: %w", err)
	}
	if len(slice.Endpoints) > 0 && len(slice.Endpoints[0].Addresses) > 0 && len(slice.Ports) > 0 {
		r.outside = net.JoinHostPort(slice.Endpoints[0].Addresses[0], strconv.Itoa(slice.Ports[0].Port))
	}
	return nil
}

// leavesServices reports whether the agent of a node leaves Services to kube-proxy. The chart always gives the flag.
func (s *survey) leavesServices(node string) (leaves bool) {
	for _, arg := range agentOf(s.agents[node].Spec).Args {
		value, ok := strings.CutPrefix(arg, "--kube-proxy-replacement=")
		if ok {
			leaves = value == "false"
		}
	}
	return leaves
}
