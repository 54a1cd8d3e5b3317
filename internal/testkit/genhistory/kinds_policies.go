package genhistory

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// This file has the steps of EveryKind for policies, namespaces and groups.

var apps = []string{"web", "api", "db", "tool"}

// The beginnings of manifests. Each $WORD stands for one of the choices of that word.
const (
	cnp  = "apiVersion: cilium.io/v2\nkind: CiliumNetworkPolicy\nmetadata: {namespace: $NAMESPACE, name: $NAME}\nspec: "
	ccnp = "apiVersion: cilium.io/v2\nkind: CiliumClusterwideNetworkPolicy\nmetadata: {name: $NAME}\nspec: "
	tier = "apiVersion: policy.networking.k8s.io/v1alpha2\nkind: ClusterNetworkPolicy\nmetadata: {name: $NAME}\nspec: "
)

var policyManifests = []string{
	cnp + `{endpointSelector: $PODS, ingress: [{$FROM, toPorts: [{ports: [$PORT]}]}]}`,
	cnp + `{endpointSelector: $PODS, ingress: [{$FROM}, {$FROM}]}`,
	cnp + `{endpointSelector: $PODS, egress: [{$TO, toPorts: [{ports: [$PORT]}]}]}`,
	cnp + `{endpointSelector: $PODS, egress: [{$TO}, {$TO}]}`,
	cnp + `{endpointSelector: $PODS, egress: [{toServices: [{k8sService: {namespace: shop, serviceName: $SERVICE}}]}]}`,
	cnp + `{endpointSelector: $PODS, egress: [{toGroups: [{file: {name: $GROUP}}]}]}`,
	cnp + `{endpointSelector: $PODS, enableDefaultDeny: {ingress: false}, ingressDeny: [{fromEndpoints: [$PODS]}]}`,
	cnp + `{endpointSelector: $PODS, ingress: [{$FROM, toPorts: [{ports: [{port: "80", protocol: TCP}], rules: {http: [$REQUEST]}}]}]}`,
	cnp + `{endpointSelector: $PODS, egress: [{toFQDNs: [$FQDN]},
  {toEntities: [cluster], toPorts: [{ports: [{port: "53", protocol: ANY}], rules: {dns: [$FQDN]}}]}]}`,
	cnp + `{endpointSelector: {}, egress: [{toFQDNs: [{matchPattern: "*"}]},
  {toEntities: [cluster], toPorts: [{ports: [{port: "53", protocol: ANY}], rules: {dns: [$FQDN]}}]}]}`,
	ccnp + `{endpointSelector: $PODS, ingress: [{$FROM}], egress: [{$TO}]}`,
	ccnp + `{nodeSelector: $NODES, ingress: [{$FROM, toPorts: [{ports: [{port: "$NUMBER", protocol: TCP}]}]}]}`,
	ccnp + `{nodeSelector: $NODES, egress: [{$TO}]}`,
	tier + `{tier: $TIER, priority: $NUMBER0, subject: $SUBJECT, ingress: [{name: r, action: $ACTION, from: [$SUBJECT]}]}`,
	tier + `{tier: $TIER, priority: $NUMBER0, subject: $SUBJECT, egress: [{name: r, action: $ACTION, to: [$TARGET]}]}`,
	`apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {namespace: $NAMESPACE, name: $NAME}
spec: {podSelector: $PODS, ingress: [{from: [{podSelector: $PODS, namespaceSelector: $TEAMS}], ports: [{port: $NUMBER}]}]}`,
	`apiVersion: policy.networking.k8s.io/v1alpha1
kind: AdminNetworkPolicy
metadata: {name: $NAME}
spec: {priority: $NUMBER0, subject: $SUBJECT, ingress: [{name: r, action: Deny, from: [$SUBJECT]}]}`,
	`apiVersion: policy.networking.k8s.io/v1alpha1
kind: BaselineAdminNetworkPolicy
metadata: {name: default}
spec: {subject: $SUBJECT, ingress: [{name: r, action: Deny, from: [$SUBJECT]}]}`,
}

var choices = map[string][]string{
	"NAMESPACE": {"shop", "shop", "ops"},
	"NAME":      {"one", "two"},
	"APP":       apps,
	"PODS":      {"{matchLabels: {app: $APP}}", "{matchLabels: {app: $APP}}", "{matchLabels: {version: v1}}", "{}"},
	"NODES":     {"{matchLabels: {role: edge}}", "{matchLabels: {role: worker}}", "{}"},
	"TEAMS":     {"{matchLabels: {team: red}}", "{}"},
	"NUMBER":    {"80", "80", "443", "8080"},
	"NUMBER0":   {"0", "10", "20"},
	"PORT":      {`{port: "$NUMBER", protocol: TCP}`, `{port: "$NUMBER", protocol: TCP}`, "{port: http, protocol: TCP}"},
	"CIDR":      {"198.51.100.0/29", "198.51.100.0/25", "198.51.100.128/25"},
	"ENTITY":    {"all", "cluster", "world", "host", "remote-node", "kube-apiserver"},
	"GROUP":     {"databases", "mirrors"},
	"SERVICE":   {"web", "api", "legacy"},
	"FQDN":      {"{matchName: api.example.com}", `{matchPattern: "*.example.net"}`, `{matchPattern: "*"}`},
	"REQUEST":   {"{method: GET}", "{path: /public}", "{method: POST, path: /orders}"},
	"TIER":      {"Admin", "Baseline"},
	"ACTION":    {"Accept", "Deny", "Pass"},
	"SUBJECT":   {"{namespaces: $TEAMS}", "{pods: {namespaceSelector: {}, podSelector: $PODS}}"},
	"TARGET":    {"$SUBJECT", "{nodes: $NODES}", "{networks: [$CIDR]}"},
	"PEERS": {
		"Endpoints: [$PODS]",
		"Endpoints: [$PODS]",
		"Endpoints: [{matchLabels: {io.cilium.k8s.namespace.labels.team: red}}]",
		"Endpoints: [{matchLabels: {io.cilium.k8s.policy.cluster: west}}]",
		"Entities: [$ENTITY]",
		"Entities: [$ENTITY]",
		"Nodes: [$NODES]",
		"CIDR: [$CIDR]",
		"CIDRSet: [{cidrGroupRef: offices}]",
	},
	"FROM": {"from$PEERS"},
	"TO":   {"to$PEERS"},

	"SERVICES": {"{}", "{}", "{matchLabels: {public: \"yes\"}}"},
	"BLOCK":    {"{cidr: 203.0.113.0/29}", "{cidr: 203.0.113.0/29}", "{start: 203.0.113.2, stop: 203.0.113.3}"},
	"BOOL":     {"true", "true", "false"},
}

// expand replaces each $WORD by one of its choices.
func (w *kindsWriter) expand(text string) string {
	before, after, found := strings.Cut(text, "$")
	if !found {
		return text
	}
	rest := strings.TrimLeft(after, "ABCDEFGHIJKLMNOPQRSTUVWXYZ0")
	return before + w.expand(pick(w, choices[after[:len(after)-len(rest)]]...)+rest)
}

func (w *kindsWriter) applyPolicy(manifest string) {
	manifest = w.expand(manifest)
	parsed, _, err := policy.Parse(manifest, []byte(manifest), policy.Options{Cluster: Cluster})
	if !w.failed(err) {
		w.admin(&eventpb.Event{Payload: &eventpb.Event_PolicySet{PolicySet: parsed[0].Set}})
	}
}

// setPolicy sets a policy. With many of them nearly all would be denied, so it may delete one first.
func (w *kindsWriter) setPolicy() {
	if len(slices.Collect(w.view().Policies())) > 5 {
		w.deletePolicy()
	}
	w.applyPolicy(pick(w, policyManifests...))
}

func (w *kindsWriter) setCIDRGroup() {
	w.applyPolicy("{apiVersion: cilium.io/v2, kind: CiliumCIDRGroup, metadata: {name: offices}, spec: {externalCIDRs: [$CIDR]}}")
}

func (w *kindsWriter) deletePolicy() {
	if p := pick(w, slices.Collect(w.view().Policies())...); p != nil {
		w.admin(&eventpb.Event{Payload: &eventpb.Event_PolicyDeleted{PolicyDeleted: &eventpb.PolicyDeleted{Ref: p.Set.Ref}}})
	}
}

func (w *kindsWriter) setNamespace() {
	w.admin(&eventpb.Event{Payload: &eventpb.Event_NamespaceSet{NamespaceSet: &eventpb.NamespaceSet{
		Name:   pick(w, "shop", "ops"),
		Labels: map[string]string{"team": pick(w, "red", "blue")},
	}}})
}

// deleteNamespace creates and deletes a namespace. One with pods cannot be deleted.
func (w *kindsWriter) deleteNamespace() {
	w.admin(&eventpb.Event{Payload: &eventpb.Event_NamespaceSet{NamespaceSet: &eventpb.NamespaceSet{Name: "empty"}}})
	w.admin(&eventpb.Event{Payload: &eventpb.Event_NamespaceDeleted{NamespaceDeleted: &eventpb.NamespaceDeleted{Name: "empty"}}})
}

// wantedGroups returns the groups that policies refer to, by id. It looks at every policy.
func wantedGroups(v fsm.View) map[string]*policy.Group {
	out := map[string]*policy.Group{}
	for p := range v.Policies() {
		p.RefersTo(func(peer *policy.Peer) bool {
			if peer.Group != nil {
				out[peer.Group.ID()] = peer.Group
			}
			return false
		})
	}
	return out
}

// changeGroup changes the members of a group, if possible of one that a policy uses.
func (w *kindsWriter) changeGroup() {
	wanted := wantedGroups(w.view())
	g := wanted[pick(w, slices.Sorted(maps.Keys(wanted))...)]
	if g == nil {
		g = &policy.Group{File: w.expand("$GROUP")}
	}
	i := w.rand.IntN(len(Outside))
	w.admin(&eventpb.Event{Payload: &eventpb.Event_GroupChanged{GroupChanged: &eventpb.GroupChanged{
		Id:      g.ID(),
		Group:   g.PB(),
		Members: []*eventpb.GroupMember{{Address: ip(Outside[i]), Machine: fmt.Sprint("machine-", i)}},
		Removed: [][]byte{ip(Outside[(i+1)%len(Outside)])},
	}}})
}

func (w *kindsWriter) forgetGroup() {
	if g := pick(w, slices.Collect(w.view().Groups())...); g != nil {
		w.admin(&eventpb.Event{Payload: &eventpb.Event_GroupForgotten{GroupForgotten: &eventpb.GroupForgotten{Id: g.ID}}})
	}
}
