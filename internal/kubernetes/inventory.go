package kubernetes

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/varve-net/varve/fsm/vip"
	"github.com/varve-net/varve/internal/x/input"
)

// inventoryKinds are the kinds, by their groups, that may ask something of Cilium, besides input.Ignored.
var inventoryKinds = map[string][]string{
	"":                          {"Service", "Namespace", "Node"},
	"batch":                     {"CronJob"},
	"apps":                      {"Deployment", "StatefulSet", "DaemonSet"},
	"networking.k8s.io":         {"NetworkPolicy", "Ingress", "IngressClass"},
	"gateway.networking.k8s.io": {"Gateway", "GatewayClass", "HTTPRoute", "GRPCRoute"},
	"cilium.io":                 {"CiliumNetworkPolicy", "CiliumClusterwideNetworkPolicy", "CiliumCIDRGroup", "CiliumNodeConfig"},
	"metallb.io":                {"IPAddressPool", "L2Advertisement", "BGPAdvertisement", "BGPPeer", "BFDProfile", "Community"},
}

// Installed is what [Inventory] has found.
type Installed struct {
	Values    []input.File // the Secrets of Cilium's Helm release
	Manifests []input.File
	Unread    []Unread
}

// Unread is something that [Inventory] could not read.
type Unread struct{ Subject, Why string }

// Inventory returns what a live cluster has: Cilium's Helm release and ConfigMap, and the objects that ask something of
// the network. It only lists. Empty arguments mean what they mean to kubectl. source is the name of each file. It returns
// an error if the cluster does not answer; kinds that it may not list are in [Installed.Unread].
func Inventory(ctx context.Context, kubeconfig, kubeContext, source string) (*Installed, error) {
	config, err := loadKubeconfig(kubeconfig, kubeContext)
	if err != nil {
		return nil, err
	}
	config.Timeout = requestsWithin
	c, err := NewClient(config, "")
	if err != nil {
		return nil, fmt.Errorf("kubeconfig: %w", err)
	}
	d, err := c.discover(ctx)
	if err != nil {
		return nil, fmt.Errorf("cluster %s: %w", config.Host, err)
	}
	v := inventory{client: c, source: source, to: new(Installed), discovery: d}
	v.settings(ctx)
	v.peers(ctx)
	for _, group := range slices.Sorted(maps.Keys(inventoryKinds)) {
		v.kinds(ctx, group, inventoryKinds[group])
	}
	for _, k := range vip.Kinds() {
		v.kinds(ctx, ciliumGroup, []string{k.Name})
	}
	for _, row := range input.Ignored() {
		v.kinds(ctx, row.Group, row.Kinds)
	}
	return v.to, ctx.Err()
}

var errNoCluster = errors.New("kubeconfig: no cluster")

// loadKubeconfig reads a kubeconfig. Empty arguments mean what they mean to kubectl.
func loadKubeconfig(path, kubeContext string) (*rest.Config, error) {
	rules := clientcmd.NewDefaultClientConfigLoadingRules()
	rules.ExplicitPath, rules.MigrationRules = path, nil // these would move files
	raw, err := rules.Load()
	if err != nil {
		return nil, fmt.Errorf("kubeconfig: %w", err)
	}
	if len(raw.Clusters) == 0 {
		return nil, fmt.Errorf("%w is in %v; give --kubeconfig", errNoCluster, rules.GetLoadingPrecedence())
	}
	config, err := clientcmd.NewNonInteractiveClientConfig(*raw, kubeContext, &clientcmd.ConfigOverrides{}, rules).ClientConfig()
	if err != nil {
		return nil, fmt.Errorf("kubeconfig: %w", err)
	}
	config.WarningHandler = rest.NoWarnings{}
	return config, nil
}

type inventory struct {
	client    *Client
	source    string
	to        *Installed
	discovery *discovery
}

// settings adds Cilium's Helm release, and then its ConfigMap, which has later changes too.
func (v inventory) settings(ctx context.Context) {
	configs, ok := v.list(ctx, "", "ConfigMap", "", metav1.ListOptions{FieldSelector: "metadata.name=cilium-config"})
	if ok && len(configs) == 0 {
		v.unread("ConfigMap cilium-config", "no namespace has it, so Cilium's settings are not checked")
	}
	for _, config := range configs {
		if release := config.GetAnnotations()["meta.helm.sh/release-name"]; release != "" {
			secrets, _ := v.list(ctx, "", "Secret", config.GetAnnotations()["meta.helm.sh/release-namespace"],
				metav1.ListOptions{LabelSelector: "owner=helm,status=deployed,name=" + release})
			v.to.Values = append(v.to.Values, v.files(secrets)...)
		}
	}
	v.to.Manifests = append(v.to.Manifests, v.files(configs)...)
}

// peers adds one of each kind of pod, since pods have labels that their templates lack. It also adds the EndpointSlices of
// Services without a selector.
func (v inventory) peers(ctx context.Context) {
	pods, _ := v.list(ctx, "", "Pod", "", metav1.ListOptions{FieldSelector: "status.phase!=Succeeded,status.phase!=Failed"})
	v.to.Manifests = append(v.to.Manifests, v.files(distinctPods(pods))...)
	lists, _ := v.list(ctx, "discovery.k8s.io", "EndpointSlice", "", metav1.ListOptions{
		LabelSelector: "endpointslice.kubernetes.io/managed-by!=endpointslice-controller.k8s.io",
	})
	v.to.Manifests = append(v.to.Manifests, v.files(lists)...)
}

// distinctPods returns the first of the pods that policies cannot tell apart. They lose their owners, and so stand for themselves.
func distinctPods(pods []unstructured.Unstructured) (distinct []unstructured.Unstructured) {
	seen := map[string]bool{}
	for _, pod := range pods {
		spec, _ := pod.Object["spec"].(map[string]any)
		containers, _ := spec["containers"].([]any)
		key := fmt.Sprint(pod.GetNamespace(), pod.GetLabels(), spec["serviceAccountName"], spec["hostNetwork"])
		for _, item := range containers {
			container, _ := item.(map[string]any)
			key += fmt.Sprint(container["ports"])
		}
		if !seen[key] {
			seen[key] = true
			pod.SetOwnerReferences(nil)
			distinct = append(distinct, pod)
		}
	}
	return distinct
}

func (v inventory) kinds(ctx context.Context, group string, kinds []string) {
	for _, kind := range kinds {
		objects, _ := v.list(ctx, group, kind, "", metav1.ListOptions{})
		v.to.Manifests = append(v.to.Manifests, v.files(objects)...)
	}
}

// list returns the objects of a kind, in the first version that has it. If that fails, it adds a line and returns false.
func (v inventory) list(
	ctx context.Context, group, kind, namespace string, options metav1.ListOptions,
) (objects []unstructured.Unstructured, ok bool) {
	options.Limit = 500
	resource, err := v.discovery.find(ctx, group, kind)
	if err != nil {
		v.unread(kind, err.Error())
		return nil, false
	}
	for !resource.Empty() {
		page, err := v.client.objects.Resource(resource).Namespace(namespace).List(ctx, options)
		if apierrors.IsNotFound(err) {
			break
		}
		if err != nil {
			v.unread(kind, err.Error())
			return objects, false
		}
		objects = append(objects, page.Items...)
		options.Continue = page.GetContinue()
		if options.Continue == "" {
			break
		}
	}
	return objects, true
}

func (v inventory) files(objects []unstructured.Unstructured) (files []input.File) {
	for _, o := range objects {
		o.SetManagedFields(nil)
		text, err := o.MarshalJSON()
		if err != nil {
			v.unread(o.GetKind()+" "+o.GetName(), err.Error())
			continue
		}
		files = append(files, input.File{Name: v.source, Text: text})
	}
	return files
}

func (v inventory) unread(subject, why string) {
	v.to.Unread = append(v.to.Unread, Unread{Subject: subject, Why: why})
}
