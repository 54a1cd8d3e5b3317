//go:build apiserver

package kubernetes

import (
	"context"
	"fmt"
	"net/http"
	"os/exec"
	"slices"
	"strings"
	"testing"

	authenticationv1 "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"sigs.k8s.io/yaml"

	"github.com/varve-net/varve/cluster/epoch"
	"github.com/varve-net/varve/internal/testkit/testlog"
	"github.com/varve-net/varve/internal/testkit/testwait"
)

const (
	homePath    = "/api/v1/namespaces/kube-system/"
	accountPath = homePath + "serviceaccounts/varve-voter"
	leasesPath  = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases"
	slicesPath  = "/apis/discovery.k8s.io/v1/namespaces/kube-system/endpointslices"
	crdsPath    = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
)

// apiCall is a request, with a body in YAML.
type apiCall struct{ verb, path, body string }

func (a apiCall) send(ctx context.Context, c *Client, dry bool) error {
	method := map[string]string{
		"create": http.MethodPost, "update": http.MethodPut, "patch": http.MethodPatch, "delete": http.MethodDelete,
	}[a.verb]
	request := c.core.Verb(method).AbsPath(a.path).SetHeader("Content-Type", "application/json").Throttle(nil)
	if a.verb == "patch" {
		request.SetHeader("Content-Type", "application/merge-patch+json")
	}
	if dry {
		request.Param("dryRun", "All")
	}
	if a.verb != "delete" {
		body, err := yaml.YAMLToJSON([]byte(a.body))
		if err != nil {
			return err
		}
		request.Body(body)
	}
	err := request.Do(ctx).Error()
	if apierrors.IsAlreadyExists(err) { // admission comes first
		return nil
	}
	return err
}

func setList(names string) apiCall {
	return apiCall{"patch", accountPath, "metadata: {annotations: {varve.net/may-vote: " + names + "}}"}
}

// rightsCluster has the chart with all values that add rights.
type rightsCluster struct{ *endpointCluster }

type roleRule struct{ APIGroups, Resources, Verbs []string }

// installRights returns the rules of the roles.
func (s rightsCluster) installRights(label string) (rules []roleRule) {
	text, err := exec.CommandContext(s.Context(), "helm", "template", "varve",
		"../../deploy/helm/varve", "--namespace=kube-system", "--kube-version=1.34.0",
		"--set=disableEndpointCRD=false,hubble.dropEvents.enabled=true,"+
			"clustermesh.mcsapi.enabled=true,archive.secretName=bucket,cluster.voterLabel="+label,
		"-s=templates/rights.yaml", "-s=templates/admission.yaml", "-s=templates/voters.yaml", "-s=templates/configmaps.yaml").Output()
	s.check(err)
	for document := range strings.SplitSeq(string(text), "\n---\n") {
		var role struct{ Rules []roleRule }
		s.check(yaml.Unmarshal([]byte(document), &role))
		rules = append(rules, role.Rules...)
		s.put("%s", document)
	}
	return rules
}

func (s rightsCluster) do(a apiCall) {
	s.Helper()
	testwait.Until(s.T, fmt.Sprint(a), func(ctx context.Context) error { return a.send(ctx, s.admin, false) })
}

func (s rightsCluster) withToken(to *authenticationv1.BoundObjectReference) *Client {
	token := &authenticationv1.TokenRequest{Spec: authenticationv1.TokenRequestSpec{BoundObjectRef: to}}
	s.check(s.admin.core.Post().AbsPath(homePath + "serviceaccounts/varve/token").Body(token).Do(s.Context()).Into(token))
	config := s.config()
	config.BearerToken = token.Status.Token
	c, err := NewClient(config, "kube-system")
	s.check(err)
	return c
}

// addNode returns a client with the token of the node's pod.
func (s rightsCluster) addNode(name, labels string) *Client {
	s.do(apiCall{"create", "/api/v1/nodes", fmt.Sprintf("metadata: {name: %s, labels: {%s}}", name, labels)})
	s.do(apiCall{"create", homePath + "pods", fmt.Sprintf(
		"{metadata: {name: %s}, spec: {nodeName: %[1]s, serviceAccountName: varve, containers: [{name: a, image: a}]}}", name)})
	return s.withToken(&authenticationv1.BoundObjectReference{APIVersion: "v1", Kind: "Pod", Name: name})
}

// wantAllowed and wantRefused wait, since admission reads from caches.
func (s rightsCluster) wantAllowed(c *Client, a apiCall) {
	s.Helper()
	testwait.Until(s.T, fmt.Sprint("success of ", a), func(ctx context.Context) error { return a.send(ctx, c, true) })
}

func (s rightsCluster) wantRefused(c *Client, a apiCall, why string) {
	s.Helper()
	testwait.Until(s.T, fmt.Sprint("refusal of ", a), func(ctx context.Context) error {
		answer := fmt.Sprint(a.send(ctx, c, true))
		if !strings.Contains(answer, why) {
			return fmt.Errorf("got %s, want %q", answer, why)
		}
		return nil
	})
}

func (s rightsCluster) wantList(want string) {
	s.Helper()
	var account corev1.ServiceAccount
	s.check(s.admin.core.Get().AbsPath(accountPath).Do(s.Context()).Into(&account))
	if account.Annotations[votersAnnotation] != want {
		s.Fatalf("the account has %v, want the list %q", account.Annotations, want)
	}
}

// claimRecord writes the Secret, as a node does that begins an epoch.
func (s rightsCluster) claimRecord(c *Client) {
	s.Helper()
	testwait.Until(s.T, "a written record", func(ctx context.Context) error {
		r, err := c.Registry("").Read(ctx)
		if err != nil {
			return err
		}
		return c.Registry("").Swap(ctx, epoch.Record{Epoch: r.Epoch + 1, Version: r.Version})
	})
}

func plainCRD(group, resource string) string {
	return fmt.Sprintf(`{metadata: {name: %[2]s.%[1]s, annotations: {api-approved.kubernetes.io: unapproved}},
 spec: {group: %[1]s, scope: Cluster, names: {plural: %[2]s, kind: K%[2]s}, versions: [{name: v1, served: true, storage: true,
 subresources: {status: {}}, schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}]}}`, group, resource)
}

// callFor makes an object of a resource, and returns a request that uses a verb on it.
func (s rightsCluster) callFor(verb, group, resource string) apiCall {
	kind, sub, _ := strings.Cut(resource, "/")
	o, builtIn := map[string]struct{ path, name, body string }{
		"services":       {homePath + kind, "a", "{metadata: {name: a}, spec: {ports: [{port: 80}]}}"},
		"endpointslices": {slicesPath, "a", "{metadata: {name: a}, addressType: IPv4}"},
		"pods": {
			homePath + kind, "a", "{metadata: {name: a, labels: {k8s-app: kube-dns}}, spec: {containers: [{name: a, image: a}]}}",
		},
		"events": {
			homePath + kind, "a", "{metadata: {name: a}, reason: PacketDrop, involvedObject: {apiVersion: v1, namespace: kube-system}}",
		},
		"secrets":                   {homePath + kind, secretName, "metadata: {name: varve-cluster}"},
		"configmaps":                {homePath + kind, findingsMap, "metadata: {name: varve-findings}"},
		"leases":                    {leasesPath, followerLease, "metadata: {name: varve-follower}"},
		"serviceaccounts":           {accountPath + "/token", "", "spec: {}"},
		"customresourcedefinitions": {crdsPath, "ciliumcidrgroups.cilium.io", plainCRD(ciliumGroup, "ciliumcidrgroups")},
	}[kind]
	if !builtIn {
		s.do(apiCall{"create", crdsPath, plainCRD(group, kind)})
		o.path = "/apis/" + group + "/v1/" + kind
		o.name = "a"
		o.body = fmt.Sprintf(`{apiVersion: %s/v1, kind: K%s, metadata: {name: a, labels: {varve.net/written: ""},
 ownerReferences: [{apiVersion: v1, kind: Pod, name: a, uid: a}]}}`, group, kind)
	}
	create := apiCall{"create", o.path, o.body}
	if verb == "create" {
		return create
	}
	s.do(create)
	path := o.path + "/" + o.name + "/" + sub
	if verb != "update" {
		return apiCall{verb, path, "{}"}
	}
	body, err := s.admin.core.Get().AbsPath(path).SetHeader("Accept", "application/json").DoRaw(s.Context())
	s.check(err)
	return apiCall{verb, path, string(body)}
}

const (
	onlyVoters = "only a node that may vote"
	notListed  = "a node that is not on the list"
)

var takeLease = apiCall{"create", leasesPath, "metadata: {name: varve-follower}"}

func TestAWorkerHasAWorkersRights(t *testing.T) {
	t.Parallel()
	server := newAPIServer(t)
	s := rightsCluster{&endpointCluster{edgeCluster: &edgeCluster{apiServer: server, admin: server.client()}}}
	rules := s.installRights("")
	worker := s.addNode("worker", "pool: apps")
	voter := s.addNode("voter", controlPlaneLabel+": ''")
	s.wantRefused(worker, setList("worker"), "the list must name each Node")
	s.wantAllowed(worker, takeLease) // as while all voters run an older release
	s.wantRefused(s.withToken(nil), takeLease, "ValidatingAdmissionPolicy")
	s.claimRecord(voter)
	s.wantList("voter")

	s.tryRoles(rules, voter, worker)
	s.tryOwnRights(worker)
	s.tryDropEvents(voter, worker)
	s.trySecrets(voter, worker)
	s.tryList(voter, worker)
	s.tryVoterLabel(worker)
}

// tryRoles tries each write that a role has, so that a new one cannot reach workers unnoticed.
func (s rightsCluster) tryRoles(rules []roleRule, voter, worker *Client) {
	nobody := s.withToken(nil)
	tried := 0
	for _, rule := range rules {
		for _, resource := range rule.Resources {
			for _, verb := range rule.Verbs {
				reads := slices.Contains([]string{"get", "list", "watch"}, verb) || resource == "tokenreviews"
				if reads || slices.Contains([]string{"nodes", "nodes/status", "serviceaccounts"}, resource) { // see tryOwnRights and tryList
					continue
				}
				a := s.callFor(verb, rule.APIGroups[0], resource)
				s.wantAllowed(voter, a)
				s.wantRefused(worker, a, onlyVoters)
				s.wantRefused(nobody, a, "ValidatingAdmissionPolicy")
				tried++
			}
		}
	}
	if tried < 30 {
		s.Errorf("only %d rights were tried", tried)
	}
}

func (s rightsCluster) tryOwnRights(worker *Client) {
	s.check(worker.Registry("worker").SetMark(s.Context(), epoch.Mark{ID: "1"}))
	s.check(worker.NetworkReady(s.Context(), "worker"))
	s.wantRefused(worker, apiCall{"patch", "/api/v1/nodes/voter", "{}"}, "only its own Node")
	s.wantAllowed(worker, apiCall{"create", leasesPath, "metadata: {name: varve-warner}"})
	s.wantRefused(worker, apiCall{
		"create", homePath + "events", "{metadata: {name: a}, reason: Waiting, involvedObject: {apiVersion: v1, namespace: kube-system}}",
	}, onlyVoters)
	s.wantAllowed(worker, apiCall{
		"create", homePath + "events",
		"{metadata: {name: a}, reason: Waiting, involvedObject: {apiVersion: cilium.io/v2, namespace: kube-system}}",
	})
	for _, path := range []string{"/api/v1/pods", "/api/v1/services", slicesPath} {
		s.check(worker.core.Get().AbsPath(path).Do(s.Context()).Error())
	}
}

func (s rightsCluster) trySecrets(voter, worker *Client) {
	s.do(apiCall{"create", homePath + "secrets", "{metadata: {name: bucket}, stringData: {key: value}}"})
	data, err := voter.VoterSecret(s.Context(), "bucket")
	if err != nil || string(data["key"]) != "value" {
		s.Errorf("a voter reads %q: %v", data, err)
	}
	_, other := voter.VoterSecret(s.Context(), "other")
	_, fetched := worker.VoterSecret(s.Context(), "bucket")
	direct := worker.core.Get().AbsPath(homePath + "secrets/bucket").Do(s.Context()).Error()
	if !apierrors.IsForbidden(other) || !apierrors.IsForbidden(fetched) || !apierrors.IsForbidden(direct) {
		s.Errorf("want three refusals: %v; %v; %v", other, fetched, direct)
	}
	s.wantRefused(voter, apiCall{"create", accountPath + "/token", "spec: {expirationSeconds: 3601}"}, "one hour")
	s.wantRefused(voter, apiCall{"patch", accountPath, "secrets: [{name: a}]"}, "only the annotation")
}

func (s rightsCluster) tryList(voter, worker *Client) {
	for _, names := range []string{"voter worker", "worker", "'*'", "'* voter'", "''", "null"} {
		s.wantRefused(worker, setList(names), "varve-voter-list")
	}
	deleted := s.addNode("deleted", "") // its token outlives its Node
	s.do(apiCall{"delete", "/api/v1/nodes/deleted", ""})
	s.wantRefused(deleted, setList("deleted voter"), notListed)
	s.wantRefused(deleted, takeLease, onlyVoters)

	// The log keeps a node without the label on the list, but does not put it there.
	l, _ := testlog.Open(s.T)
	for before, want := range map[string]string{"voter worker": "voter", "null": testlog.Node + " voter"} {
		s.do(setList(before))
		s.check(voter.listVoters(s.Context(), forVoters(l.View(), nil)))
		s.wantList(want)
	}

	// The control plane is replaced, and later it has no Node.
	s.do(setList("voter"))
	next := s.addNode("next", controlPlaneLabel+": ''")
	s.do(apiCall{"delete", "/api/v1/nodes/voter", ""})
	s.wantAllowed(next, setList("next"))
	s.wantRefused(worker, setList("next worker"), notListed)
	s.claimRecord(next)
	s.wantList("next voter")
	s.do(apiCall{"delete", "/api/v1/nodes/next", ""})
	s.claimRecord(worker)
	s.wantList(allNodes)
	s.tryUnlabelled(worker)
}

// tryUnlabelled is for a cluster in which no Node has a label for voters, as a managed one.
func (s rightsCluster) tryUnlabelled(worker *Client) {
	first, second := s.addNode("first", ""), s.addNode("second", "")
	l, _ := testlog.Open(s.T)
	list := func(c *Client, members ...string) {
		s.Helper()
		f := &Follower{Client: c, Log: l}
		testwait.Until(s.T, "the list", func(ctx context.Context) error { return f.listMembers(ctx, members) })
		s.wantList(strings.Join(members, " "))
	}
	list(first, "first")
	s.wantAllowed(first, takeLease)
	s.wantRefused(worker, takeLease, onlyVoters)
	s.wantRefused(worker, apiCall{"create", accountPath + "/token", "spec: {}"}, onlyVoters)
	for _, names := range []string{"'*'", "null", "worker", "first worker", "''"} {
		s.wantRefused(worker, setList(names), "varve-voter-list")
	}

	// The only listed node has lost its vote before it could list its successor.
	s.check(first.Registry("first").Resign(s.Context()))
	list(second, "second")
	s.wantRefused(first, takeLease, onlyVoters)

	// All voters are gone, so all nodes may bid for the next epoch.
	s.do(apiCall{"delete", "/api/v1/nodes/second", ""})
	s.claimRecord(worker)
	s.wantAllowed(first, takeLease)
}

func (s rightsCluster) tryVoterLabel(worker *Client) {
	const label = "pool=system"
	s.installRights(label)
	s.do(setList("gone"))
	s.wantRefused(worker, setList("'*'"), "only the selected Nodes")
	s.wantRefused(worker, setList("worker"), notListed)
	s.wantRefused(worker, takeLease, onlyVoters)
	selected := s.addNode("selected", "pool: system")
	selected.SelectVoters(label)
	s.claimRecord(selected)
	s.wantList("gone selected")
	for name, want := range map[string]bool{"selected": true, "worker": false} {
		n, err := selected.Node(s.Context(), name, false, nil)
		if err != nil || n.Votes != want || n.APIServer {
			s.Errorf("node %s is %+v: %v", name, n, err)
		}
	}

	config := s.config()
	config.Impersonate.UserName = "system:node:worker"
	config.Impersonate.Groups = []string{"system:masters"}
	kubelet, err := NewClient(config, "")
	s.check(err)
	for _, path := range []string{"/api/v1/nodes/worker", "/api/v1/nodes/worker/status"} {
		s.wantRefused(kubelet, apiCall{"patch", path, "metadata: {labels: {pool: system}}"}, "only when it registers")
		s.wantAllowed(kubelet, apiCall{"patch", path, "metadata: {labels: {other: system}}"})
	}
	s.wantAllowed(kubelet, apiCall{"patch", "/api/v1/nodes/selected/status", "{}"})
}
