package kubernetes

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"

	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/policy"
)

// signs are the objects that show which CNI runs.
type signs struct {
	daemons []daemon
	nodes   []corev1.Node // a few of them
	configs []corev1.ConfigMap
	// proxyConfigs are the ConfigMaps of kube-proxy.
	proxyConfigs []corev1.ConfigMap
	// overrides are CiliumNodeConfigs.
	overrides []nodeConfig
	// forbidden names what the recorder may not read.
	forbidden []string
}

// daemon is the part of a DaemonSet that matters.
type daemon struct {
	Metadata metav1.ObjectMeta `json:"metadata"`
	Spec     struct {
		Template corev1.PodTemplateSpec `json:"template"`
	} `json:"spec"`
}

// program returns the images and the arguments of all containers.
func (d *daemon) program() (images, args []string) {
	containers := d.Spec.Template.Spec.Containers
	for k := range containers {
		images, args = append(images, containers[k].Image), slices.Concat(args, containers[k].Command, containers[k].Args)
	}
	return images, args
}

// nodeConfig gives some nodes other settings than [ciliumConfig].
type nodeConfig struct {
	Metadata metav1.ObjectMeta `json:"metadata"`
	Spec     struct {
		Defaults map[string]string `json:"defaults"`
	} `json:"spec"`
}

const (
	ciliumConfig      = "cilium-config"
	ciliumNodeConfigs = "ciliumnodeconfigs"
	// sampledNodes is how many Nodes are searched for a CNI's annotations.
	sampledNodes = "10"
)

func (c *Client) signs(ctx context.Context) (s signs, err error) {
	ctx, cancel := context.WithTimeout(ctx, requestsWithin)
	defer cancel()
	var daemons struct {
		Items []daemon `json:"items"`
	}
	var overrides struct {
		Items []nodeConfig `json:"items"`
	}
	var nodes corev1.NodeList
	var configs, proxyConfigs corev1.ConfigMapList
	for _, x := range []struct {
		what, path, key, value string
		into                   any
	}{
		{"daemonsets", "/apis/apps/v1/daemonsets", "resourceVersion", "0", &daemons},
		{nodesName, "/api/v1/nodes", "limit", sampledNodes, &nodes},
		{ciliumConfig, "/api/v1/configmaps", "fieldSelector", fields.OneTermEqualSelector("metadata.name", ciliumConfig).String(), &configs},
		{kubeProxy, "/api/v1/configmaps", "fieldSelector", fields.OneTermEqualSelector("metadata.name", kubeProxy).String(), &proxyConfigs},
		{ciliumNodeConfigs, "/apis/cilium.io/v2/" + ciliumNodeConfigs, "resourceVersion", "0", &overrides},
	} {
		err := decode(ctx, c.core.Get().AbsPath(x.path).Param(x.key, x.value).SetHeader("Accept", "application/json"), x.into)
		isOptional := x.what == ciliumNodeConfigs || x.what == kubeProxy // earlier roles lack these rights
		switch {
		case isOptional && (apierrors.IsNotFound(err) || apierrors.IsForbidden(err)):
		case apierrors.IsForbidden(err):
			s.forbidden = append(s.forbidden, x.what)
		case err != nil:
			return s, fmt.Errorf("cannot list %s: %w", x.what, err)
		}
	}
	s.daemons, s.nodes, s.configs, s.overrides = daemons.Items, nodes.Items, configs.Items, overrides.Items
	s.proxyConfigs = proxyConfigs.Items
	return s, nil
}

const (
	calico  = "Calico"
	flannel = "flannel"
	amazon  = "Amazon's VPC CNI"
)

// programs has the names of each program's DaemonSets, and a part of its image. One DaemonSet may have several programs.
var programs = []struct{ name, daemons, image string }{
	{recorded.Cilium, "cilium anetd", "cilium/cilium:"},
	{calico, "calico-node canal rke2-canal", "calico/node"},
	{flannel, "kube-flannel kube-flannel-ds", "/flannel:"},
	{amazon, "aws-node", "amazon-k8s-cni:"},
	{"kube-network-policies", "kube-network-policies", "kube-network-policies"},
	{"kube-router", "kube-router", "kube-router"},
	{"Antrea", "antrea-agent", "antrea-agent"},
	{"OVN-Kubernetes", "ovnkube-node", "ovn-kubernetes"},
	{"OpenShift SDN", "sdn", "openshift-sdn"},
	{"Kube-OVN", "kube-ovn-cni", "kubeovn/kube-ovn"},
	{"Weave Net", "weave-net", "weave-npc"},
	{"kindnet", "kindnet", "kindnetd"},
	{"Azure NPM", "azure-npm", "azure-npm"},
	{"varve", "varve", "/varve:"},
}

// running is a program that the signs show.
type running struct {
	name, source string
	args, images []string
}

// enforces is false for a program that only connects pods.
func (r running) enforces() bool {
	if r.name == amazon {
		return slices.Contains(r.args, "--enable-network-policy=true")
	}
	return r.name != flannel
}

// running prefers DaemonSets, since a removed CNI may leave its other objects.
func (s signs) running() (found []running) {
	for i := range s.daemons {
		d := &s.daemons[i]
		images, args := d.program()
		for _, p := range programs {
			if slices.Contains(strings.Fields(p.daemons), d.Metadata.Name) || strings.Contains(strings.Join(images, " "), p.image) {
				found = append(found, running{p.name, "DaemonSet " + d.Metadata.Namespace + "/" + d.Metadata.Name, args, images})
			}
		}
	}
	annotated := func(name, key string, counts func(value string) bool) {
		if slices.ContainsFunc(s.nodes, func(n corev1.Node) bool { return n.Annotations[key] != "" && counts(n.Annotations[key]) }) {
			found = append(found, running{name: name, source: "the Nodes' annotation " + key})
		}
	}
	if len(found) == 0 {
		if len(s.configs) > 0 {
			found = append(found, running{name: recorded.Cilium, source: "ConfigMap " + s.configs[0].Namespace + "/" + ciliumConfig})
		}
		annotated(calico, "projectcalico.org/IPv4Address", func(string) bool { return true })
		annotated(flannel, "flannel.alpha.coreos.com/backend-type", func(string) bool { return true })
	}
	// k3s enforces policies itself. A file may switch that off, so it counts only beside its own flannel.
	if !slices.ContainsFunc(found, running.enforces) {
		annotated("k3s", "k3s.io/node-args", func(args string) bool { return !strings.Contains(args, "disable-network-policy") })
	}
	return found
}

// dialect returns what is known of the CNI. docs/reference/cnis.md has the source of each fact.
func (s signs) dialect() recorded.CNIProfile {
	all := s.running()
	enforcing := slices.DeleteFunc(slices.Clone(all), func(r running) bool { return !r.enforces() })
	slices.SortStableFunc(enforcing, func(a, b running) int { return cmp.Compare(a.name, b.name) })
	enforcing = slices.CompactFunc(enforcing, func(a, b running) bool { return a.name == b.name })
	switch {
	case len(all) == 0:
		return recorded.CNIProfile{}
	case len(enforcing) == 0 && slices.Contains(s.forbidden, "daemonsets"): // another program may enforce
		return recorded.CNIProfile{Name: all[0].name, Source: all[0].source, Unread: lacksRights("list daemonsets")}
	case len(enforcing) == 0:
		return recorded.CNIProfile{Name: all[0].name, Source: all[0].source, Enforces: recorded.No}
	}
	first := enforcing[0]
	d := recorded.CNIProfile{Name: first.name, Source: first.source, Enforces: recorded.Yes}
	for _, other := range enforcing[1:] {
		d.Name, d.Source = d.Name+" and "+other.name, d.Source+", "+other.source
	}
	switch d.Name {
	case recorded.Cilium:
		s.readCilium(&d, first.args)
		d.Minor = minorOf(ciliumVersion, first.images)
	case calico:
		d.BlocksMatchPods, d.BlocksMatchNodes, d.DeniesOtherProtocols = recorded.Yes, recorded.Yes, recorded.Yes
		d.SelectsHostPods, d.HidesNodes = recorded.No, s.calicoHasTunnel()
		d.IgnoredKinds = tiersThatCalicoLacks(first.images)
	}
	s.readNeighbours(&d)
	readsCiliums := func(r running) bool { return r.name == recorded.Cilium || r.name == "varve" }
	if !slices.ContainsFunc(enforcing, readsCiliums) {
		d.IgnoredKinds = append(d.IgnoredKinds, "CiliumNetworkPolicy", "CiliumClusterwideNetworkPolicy")
	}
	return d
}

var (
	calicoVersion = regexp.MustCompile(`calico[^ :]*:v3\.(\d+)`)
	ciliumVersion = regexp.MustCompile(`cilium:v1\.(\d+)`)
)

// minorOf returns 0 if no image names a version.
func minorOf(version *regexp.Regexp, images []string) (minor int) {
	if m := version.FindStringSubmatch(strings.Join(images, " ")); m != nil {
		minor, _ = strconv.Atoi(m[1]) // it has only digits
	}
	return minor
}

// tiersThatCalicoLacks returns the kinds that its felixsyncer does not read; none if no image names a version.
func tiersThatCalicoLacks(images []string) (kinds []string) {
	minor := minorOf(calicoVersion, images)
	if minor == 0 {
		return nil
	}
	for _, x := range []struct {
		kind        policy.Kind
		first, last int
	}{
		{policy.KindAdminNetworkPolicy, 29, 31},
		{policy.KindBaselineAdminNetworkPolicy, 30, 31},
		{policy.KindClusterNetworkPolicy, 32, math.MaxInt},
	} {
		if minor < x.first || minor > x.last {
			kinds = append(kinds, policy.KindName(x.kind))
		}
	}
	return kinds
}

// tunnelAnnotation matches what a Node has if it reaches other nodes' pods through a tunnel of Calico, or with Canal of flannel.
var tunnelAnnotation = regexp.MustCompile(`^projectcalico\.org/.*(Tunnel|WireguardInterface)Addr=|/backend-type=(vxlan|wireguard|ipip|udp)`)

func (s signs) calicoHasTunnel() recorded.Fact {
	for i := range s.nodes {
		for key, value := range s.nodes[i].Annotations {
			if tunnelAnnotation.MatchString(key + "=" + value) {
				return recorded.Yes
			}
		}
	}
	return recorded.No
}

// readCilium fills in Cilium's facts. The agent's arguments win over its ConfigMap.
func (s signs) readCilium(d *recorded.CNIProfile, args []string) {
	d.BlocksMatchPods, d.BlocksMatchNodes, d.SelectsHostPods = recorded.No, recorded.No, recorded.No
	d.DeniesOtherProtocols, d.HidesNodes, d.NoHostFirewall = recorded.Yes, recorded.No, true
	d.IgnoredKinds = []string{policy.KindName(policy.KindAdminNetworkPolicy), policy.KindName(policy.KindBaselineAdminNetworkPolicy)}
	settings := map[string]string{}
	switch {
	case slices.Contains(s.forbidden, ciliumConfig):
		d.Unread = lacksRights("list the ConfigMap " + ciliumConfig)
	case len(s.configs) > 1:
		d.Unread = fmt.Sprintf("%d namespaces have a ConfigMap %s", len(s.configs), ciliumConfig)
	case len(s.configs) == 1:
		maps.Copy(settings, s.configs[0].Data)
	}
	for _, arg := range args {
		key, value, _ := strings.Cut(strings.TrimPrefix(arg, "--"), "=")
		settings[key] = cmp.Or(value, "true")
	}
	has := func(key string, values ...string) bool {
		value := strings.TrimSpace(settings[key])
		for i := range s.overrides {
			o := &s.overrides[i]
			if other, ok := o.Spec.Defaults[key]; ok && other != value {
				d.Unread = fmt.Sprintf("CiliumNodeConfig %s/%s gives some nodes another %s", o.Metadata.Namespace, o.Metadata.Name, key)
			}
		}
		counts := value != "" && (len(values) == 0 || slices.Contains(values, strings.ToLower(value)))
		if counts {
			d.Settings = append(d.Settings, key+"="+value)
		}
		return counts
	}
	d.Cluster = cmp.Or(settings["cluster-name"], policy.DefaultName)
	d.AlwaysIsolates, d.OnlyAudits = has("enable-policy", "always"), has("policy-audit-mode", "true")
	d.NoHostFirewall, d.JudgesOwnNode = !has("enable-host-firewall", "true"), has("allow-localhost", "policy")
	if has("enable-policy", "never") {
		d.Enforces = recorded.No
	}
	if has("policy-cidr-match-mode") && strings.Contains(settings["policy-cidr-match-mode"], "nodes") {
		d.BlocksMatchNodes = recorded.Yes
	}
	if strings.Contains(settings["policy-cidr-match-mode"], "pods") {
		d.BlocksMatchPods = recorded.Yes
	}
	if has("kube-proxy-replacement", "true", "strict") {
		d.HidesLocalClients = recorded.No
	}
	for _, x := range []struct {
		key  string
		kind policy.Kind
	}{
		{"enable-k8s-networkpolicy", policy.KindNetworkPolicy},
		{"enable-cilium-network-policy", policy.KindCiliumNetworkPolicy},
		{"enable-cilium-clusterwide-network-policy", policy.KindCiliumClusterwideNetworkPolicy},
	} {
		if has(x.key, "false") {
			d.IgnoredKinds = append(d.IgnoredKinds, policy.KindName(x.kind))
		}
	}
	if !has("enable-k8s-cluster-network-policy", "true") {
		d.IgnoredKinds = append(d.IgnoredKinds, policy.KindName(policy.KindClusterNetworkPolicy))
	}
	if !has("enable-local-redirect-policy", "true") && len(s.configs) == 1 {
		d.IgnoredKinds = append(d.IgnoredKinds, recorded.LocalRedirect)
	}
	if has("labels") {
		d.Labels = strings.Fields(strings.ReplaceAll(settings["labels"], ",", " "))
	}
	if _, err := d.LabelFilter(); err != nil {
		d.Labels, d.Unread = nil, "labels: "+err.Error()
	}
	if has("label-prefix-file") {
		d.Unread = "label-prefix-file names a file on the nodes"
	}
}

// lacksRights returns the sentence for a right that is missing.
func lacksRights(right string) string {
	return "the recorder may not " + right + "; grant it the ClusterRole in deploy/helm/varve-recorder/templates/rights.yaml"
}
