package upgrades

import (
	"slices"
	"strings"

	"github.com/varve-net/varve/fsm"
)

// NewKeys has the settings of the agent that a release refuses, and the one after it knows. TestNewKeysAreListed compares them
// with the releases.
var NewKeys = map[string]string{
	"560ccace": `agent-not-ready-taint-key archive-parquet hubble-drop-events ingress-entity-namespace ingress-entity-pod-selector
		k8s-api-server-urls k8s-aws-secret k8s-jetstream-secret k8s-voter-label login-address policy-deny-response upgrade-finish
		upgrade-finish-after want-ipv6`,
	"2a528011": "certificate-names",
}

// RefusedKeys returns those of some settings that the previous release does not know.
func RefusedKeys(view fsm.View, given []string) []string {
	finished := view.FinishedUpgrade()
	var lacks string
	if finished.Revision == 0 {
		lacks = NewKeys["560ccace"]
	}
	if !slices.Contains(finished.Vocabulary, "Applied.replaces") { // the first field after 2a528011 that came with a setting
		lacks += " " + NewKeys["2a528011"]
	}
	return slices.DeleteFunc(strings.Fields(lacks), func(key string) bool { return !slices.Contains(given, key) })
}
