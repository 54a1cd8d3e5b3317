package kubernetes

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"regexp"
	"slices"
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
	// gkeConfigs are the ConfigMaps [gkeOverride].
	gkeConfigs []corev1.ConfigMap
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

// environment returns the variables of all containers, as "NAME=value".
func (d *daemon) environment() (all []string) {
	containers := d.Spec.Template.Spec.Containers
	for k := range containers {
		for _, v := range containers[k].Env {
			all = append(all, v.Name+"="+v.Value)
		}
	}
	return all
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
	// gkeOverride has settings that some versions of GKE prefer to those of ciliumConfig.
	gkeOverride = "cilium-config-emergency-override"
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
	var configs, proxyConfigs, gkeConfigs corev1.ConfigMapList
	for _, x := range []struct {
		what, path, key, value string
		into                   any
	}{
		{"daemonsets", "/apis/apps/v1/daemonsets", "resourceVersion", "0", &daemons},
		{nodesName, "/api/v1/nodes", "limit", sampledNodes, &nodes},
		{ciliumConfig, "/api/v1/configmaps", "fieldSelector", fields.OneTermEqualSelector("metadata.name", ciliumConfig).String(), &configs},
		{kubeProxy, "/api/v1/configmaps", "fieldSelector", fields.OneTermEqualSelector("metadata.name", kubeProxy).String(), &proxyConfigs},
		{gkeOverride, "/api/v1/configmaps", "fieldSelector", fields.OneTermEqualSelector("metadata.name", gkeOverride).String(), &gkeConfigs},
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
	s.proxyConfigs, s.gkeConfigs = proxyConfigs.Items, gkeConfigs.Items
	return s, nil
}

// running prefers DaemonSets, since a removed CNI may leave its other objects.
func (s signs) running() (found []running) {
	known := engines()
	for i := range s.daemons {
		d := &s.daemons[i]
		images, args := d.program()
		for _, e := range known {
			hasImage := e.image != "" && strings.Contains(strings.Join(images, " "), e.image)
			if hasImage || slices.Contains(strings.Fields(e.daemons), d.Metadata.Name) {
				name := d.Metadata.Namespace + "/" + d.Metadata.Name
				found = append(found, running{engine: e, shownBy: "DaemonSet " + name, daemon: name, args: args, images: images, env: d.environment()})
			}
		}
	}
	add := func(name, shownBy string) {
		i := slices.IndexFunc(known, func(e engine) bool { return e.name == name })
		found = append(found, running{engine: known[i], shownBy: shownBy})
	}
	annotated := func(name, key string, counts func(value string) bool) {
		if slices.ContainsFunc(s.nodes, func(n corev1.Node) bool { return n.Annotations[key] != "" && counts(n.Annotations[key]) }) {
			add(name, "the Nodes' annotation "+key)
		}
	}
	if len(found) == 0 {
		if len(s.configs) > 0 {
			add(recorded.Cilium, "ConfigMap "+s.configs[0].Namespace+"/"+ciliumConfig)
		}
		annotated(calico, "projectcalico.org/IPv4Address", func(string) bool { return true })
		annotated(flannel, "flannel.alpha.coreos.com/backend-type", func(string) bool { return true })
	}
	// k3s enforces policies itself. A file may switch that off, so it counts only beside its own flannel. The server decides for all nodes.
	const k3sArgs = "k3s.io/node-args"
	switchesOff := func(n corev1.Node) bool { return strings.Contains(n.Annotations[k3sArgs], "disable-network-policy") }
	if !slices.ContainsFunc(found, running.mayEnforce) && !slices.ContainsFunc(s.nodes, switchesOff) {
		annotated(k3s, k3sArgs, func(string) bool { return true })
	}
	return found
}

// dialect returns what is known of the CNI. docs/reference/cnis.md has the source of each fact.
func (s signs) dialect() recorded.CNIProfile {
	all := s.running()
	enforcing := slices.DeleteFunc(slices.Clone(all), func(r running) bool { return !r.mayEnforce() })
	switch {
	case len(all) == 0:
		return recorded.CNIProfile{}
	case len(enforcing) == 0 && slices.Contains(s.forbidden, "daemonsets"): // another program may enforce
		return recorded.CNIProfile{Name: all[0].name, Source: all[0].shownBy, Unread: lacksRights("list daemonsets")}
	case len(enforcing) == 0:
		return recorded.CNIProfile{Name: all[0].name, Source: all[0].shownBy, Enforces: recorded.No}
	}
	slices.SortStableFunc(enforcing, func(a, b running) int { return cmp.Compare(a.name, b.name) })
	d, first := profileOf(enforcing), enforcing[0]
	switch d.Name {
	case recorded.Cilium:
		s.readCilium(&d, first)
		d.ReadCiliumVersion(strings.Join(first.images, " "))
	case calico:
		d.BlocksMatchPods, d.BlocksMatchNodes, d.DeniesOtherProtocols = recorded.Yes, recorded.Yes, recorded.Yes
		d.SelectsHostPods, d.HidesNodes = recorded.No, s.calicoHasTunnel()
	}
	s.readNeighbours(&d)
	return d
}

// profileOf returns what the table of engines says about some of them, which are sorted by name.
func profileOf(enforcing []running) recorded.CNIProfile {
	var d recorded.CNIProfile
	var names, sources []string
	for _, r := range enforcing {
		if !slices.Contains(names, r.name) {
			names, sources = append(names, r.name), append(sources, r.shownBy)
		}
		if r.enforcement() == recorded.Yes {
			d.Enforces = recorded.Yes
		}
		if r.enforcement() == recorded.Yes && r.daemon != "" {
			d.Daemons = append(d.Daemons, r.daemon)
		}
		d.NeedsOwner = d.NeedsOwner || r.needsOwner
		d.ClosesUnselected = d.ClosesUnselected || r.hasVariable("NETWORK_POLICY_ENFORCING_MODE=strict")
		d.CalicoV3 = d.CalicoV3 || r.hasVariable("CALICO_API_GROUP=projectcalico.org/v3")
	}
	d.Name, d.Source = strings.Join(names, " and "), strings.Join(sources, ", ")
	for _, kind := range furtherKinds {
		switch commonFact(enforcing, func(r running) recorded.Fact { return r.support(kind) }) {
		case recorded.No:
			d.IgnoredKinds = append(d.IgnoredKinds, policy.KindName(kind))
		case recorded.Unknown:
			d.UnknownKinds = append(d.UnknownKinds, policy.KindName(kind))
		case recorded.Yes:
		}
	}
	return d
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
func (s signs) readCilium(d *recorded.CNIProfile, agent running) {
	d.BlocksMatchPods, d.BlocksMatchNodes, d.SelectsHostPods = recorded.No, recorded.No, recorded.No
	d.DeniesOtherProtocols, d.HidesNodes, d.NoHostFirewall = recorded.Yes, recorded.No, true
	settings := map[string]string{}
	switch {
	case slices.Contains(s.forbidden, ciliumConfig):
		d.Unread = lacksRights("list the ConfigMap " + ciliumConfig)
	case slices.Contains(s.forbidden, gkeOverride) && strings.HasSuffix(agent.daemon, "/anetd"):
		d.Unread = lacksRights("list the ConfigMap " + gkeOverride)
	case len(s.configs) > 1:
		d.Unread = fmt.Sprintf("%d namespaces have a ConfigMap %s", len(s.configs), ciliumConfig)
	case len(s.configs) == 1:
		maps.Copy(settings, s.configs[0].Data)
	}
	for _, arg := range agent.args {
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
		for i := range s.gkeConfigs {
			if other, ok := s.gkeConfigs[i].Data[key]; ok && strings.TrimSpace(other) != value {
				d.Unread = fmt.Sprintf("ConfigMap %s has another %s, and not every version of GKE follows it", gkeOverride, key)
			}
		}
		counts := value != "" && (len(values) == 0 || slices.Contains(values, strings.ToLower(value)))
		if counts {
			d.Settings = append(d.Settings, key+"="+value)
		}
		return counts
	}
	d.Cluster = cmp.Or(settings["cluster-name"], policy.DefaultName)
	d.ReadCiliumTunnel(settings["routing-mode"], settings["tunnel-protocol"], settings["tunnel-port"])
	d.PeersAreLocal = settings["policy-default-local-cluster"] == "true"
	d.AlwaysIsolates, d.OnlyAudits = has("enable-policy", "always"), has("policy-audit-mode", "true")
	d.NoHostFirewall, d.JudgesOwnNode = !has("enable-host-firewall", "true"), has("allow-localhost", "policy")
	if !has(recorded.NodeSelectors, "true") {
		d.Disabled = append(d.Disabled, recorded.NodeSelectors)
	}
	for _, key := range []string{recorded.L7Proxy, recorded.ICMPRules} {
		if has(key, "false") {
			d.Disabled = append(d.Disabled, key)
		}
	}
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
