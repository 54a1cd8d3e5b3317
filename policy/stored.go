package policy

import (
	"encoding/json"

	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// This file has the form in which the log stores a policy. An event has it twice, as rules or ranges and as
// the manifest. A large policy fits only without its manifest, which every release accepts. The package is pure.

const (
	// envelopeBytes is the room for the other fields of an event, such as its actor and stream.
	envelopeBytes = 4096
	// manyRulesBytes is the size of rules from which on a policy may lose its manifest. With fewer, the manifest is large
	// for another reason, such as an annotation, and the user can shorten it.
	manyRulesBytes = 64 << 10
)

// StoredPolicy returns set, or a copy without the manifest if set does not fit into an event with it.
func StoredPolicy(set *eventpb.PolicySet) *eventpb.PolicySet {
	size := set.SizeVT()
	if size <= log.MaxEventBytes-envelopeBytes || (set.CidrGroup == nil && size-len(set.Manifest) < manyRulesBytes) {
		return set
	}
	return &eventpb.PolicySet{Ref: set.Ref, Uid: set.Uid, Specs: set.Specs, CidrGroup: set.CidrGroup}
}

// StoredManifest returns the manifest of a policy, or "" if it has none. For a group without one, it writes one from the
// name, labels and ranges.
func StoredManifest(set *eventpb.PolicySet) string {
	group := set.GetCidrGroup()
	if group == nil || set.Manifest != "" {
		return set.GetManifest()
	}
	metadata, labels := map[string]any{"name": set.GetRef().GetName()}, map[string]string{}
	for _, l := range group.Labels {
		labels[l.GetKey()] = l.GetValue()
	}
	if len(labels) > 0 {
		metadata["labels"] = labels
	}
	text, _ := json.Marshal(map[string]any{ //nolint:errchkjson // it has only strings
		"apiVersion": "cilium.io/v2", "kind": "CiliumCIDRGroup", "metadata": metadata,
		"spec": map[string]any{"externalCIDRs": append([]string{}, group.Cidrs...)},
	})
	return string(text)
}
