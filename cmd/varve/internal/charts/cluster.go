package charts

import (
	"bytes"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/varve-net/varve/internal/input"
	"github.com/varve-net/varve/internal/phrase"
)

// kubeVersion is the version of Kubernetes that charts see. Helm's own default depends on how it was built.
const kubeVersion = "1.34.0"

// servedAPIs are those of each cluster with varve. helm template knows Kubernetes' own groups, but not their kinds.
var servedAPIs = []string{
	"cilium.io/v2", "cilium.io/v2/CiliumNetworkPolicy", "cilium.io/v2/CiliumClusterwideNetworkPolicy", "cilium.io/v2/CiliumCIDRGroup",
	"networking.k8s.io/v1", "networking.k8s.io/v1/NetworkPolicy", "networking.k8s.io/v1/Ingress", "networking.k8s.io/v1/IngressClass",
	"v1/Namespace", "v1/Pod", "v1/Service", "discovery.k8s.io/v1/EndpointSlice",
	"apps/v1/Deployment", "apps/v1/StatefulSet", "apps/v1/DaemonSet", "apps/v1/ReplicaSet", "batch/v1/Job", "batch/v1/CronJob",
	"policy/v1/PodDisruptionBudget", "autoscaling/v2/HorizontalPodAutoscaler",
}

var askedAPI = regexp.MustCompile(`APIVersions\.Has\s+"(\w[\w-]*\.[\w./-]+)"`)

// optionalAPIs returns the APIs for which a chart asks, and which a cluster may have or lack.
func optionalAPIs(files Files, r Release) (apis []string) {
	for _, data := range files {
		for _, match := range askedAPI.FindAllSubmatch(data, -1) {
			api := string(match[1])
			if !slices.Contains(servedAPIs, api) && !slices.Contains(r.APIVersions, api) && !strings.Contains(api, "openshift") {
				apis = append(apis, api)
			}
		}
	}
	slices.Sort(apis)
	return slices.Compact(apis)
}

// inAnyCluster renders a release without and with the optional APIs. If it can be installed in both clusters, it must
// have the same policies in them.
func inAnyCluster(files Files, r Release, render func(Release) ([]byte, error)) ([]byte, error) {
	without, err := render(r)
	optional := optionalAPIs(files, r)
	if optional == nil {
		return without, err
	}
	r.APIVersions = slices.Concat(r.APIVersions, optional)
	with, errWith := render(r)
	switch {
	case errors.Is(err, errLookup) || errors.Is(errWith, errLookup):
		return nil, errLookup
	case err != nil:
		return with, errWith
	case errWith == nil && !slices.Equal(policiesIn(without), policiesIn(with)):
		return nil, fmt.Errorf("its policies depend on whether the cluster has %s", phrase.List(optional, 3))
	}
	return without, nil
}

func policiesIn(text []byte) (policies []string) {
	for o, err := range (input.File{Text: text}).Objects() {
		if err == nil && o.Class == input.Policy { // the caller of Render reports an error
			policies = append(policies, string(input.OneLine(o.Node)))
		}
	}
	return policies
}

// failedLookup is what helm says when it reaches a call that withoutLookup has replaced.
const failedLookup = "wrong number of args for fail"

var (
	errLookup  = errors.New("it reads objects of the cluster with lookup")
	lookupCall = regexp.MustCompile(`[\s({|=]lookup\s+(\\?"v1\\?"\s+\\?"Secret\\?"|[\\"$.(` + "`])")
)

// withoutLookup makes a template fail if it calls lookup, which finds nothing without a cluster. Charts look up Secrets
// to keep their passwords, so those calls stay, except beside a policy.
func withoutLookup(text []byte) []byte {
	if !bytes.Contains(text, []byte("lookup")) {
		return text
	}
	hasPolicy := bytes.Contains(text, []byte("NetworkPolicy"))
	return lookupCall.ReplaceAllFunc(text, func(call []byte) []byte {
		if bytes.Contains(call, []byte("Secret")) && !hasPolicy {
			return call
		}
		return bytes.Replace(call, []byte("lookup"), []byte("fail"), 1)
	})
}
