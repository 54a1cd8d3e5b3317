package log

import (
	"errors"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/varve-net/varve/log/eventpb"
)

// Without an entry in the table, every event of a new kind would be rejected.
func TestEveryKindOfTheProtoIsInTheTable(t *testing.T) {
	payloads := (&eventpb.Event{}).ProtoReflect().Descriptor().Oneofs().ByName("payload").Fields()
	if payloads.Len() != len(kinds) {
		t.Errorf("event.proto has %d kinds, the table %d", payloads.Len(), len(kinds))
	}
	for i := range payloads.Len() {
		field := payloads.Get(i)
		event := new(eventpb.Event)
		event.ProtoReflect().Set(field, protoreflect.ValueOfMessage(event.ProtoReflect().NewField(field).Message()))
		k, err := KindOf(event)
		if err != nil || k != Kind(field.Number()) {
			t.Errorf("%s: kind %d, %v; want %d", field.Name(), k, err, field.Number())
			continue
		}
		if got, err := ParseKind(k.String()); err != nil || got != k || Kinds()[i] != k {
			t.Errorf("%s: name %q is parsed as %v, %v", field.Name(), k, got, err)
		}
	}
	if _, err := ParseKind("policy-sat"); err == nil {
		t.Error("ParseKind accepts an unknown name")
	}
	if s := Kind(200).String(); s != "kind-200" || Kind(200).IsNodeFact() {
		t.Errorf("unknown kind: %q", s)
	}
}

func TestKindOfRefuses(t *testing.T) {
	unknown := func(num protowire.Number) *eventpb.Event {
		e := new(eventpb.Event)
		e.ProtoReflect().SetUnknown(protowire.AppendVarint(protowire.AppendTag(nil, num, protowire.VarintType), 1))
		return e
	}
	beside := unknown(60)
	beside.Payload = &eventpb.Event_NodeLeft{NodeLeft: &eventpb.NodeLeft{Name: "n"}}
	cut := new(eventpb.Event)
	cut.ProtoReflect().SetUnknown([]byte{0x80})
	for name, c := range map[string]struct {
		event *eventpb.Event
		want  error
	}{
		"nil":                    {nil, ErrInvalid},
		"no payload":             {&eventpb.Event{}, ErrInvalid},
		"empty payload":          {&eventpb.Event{Payload: &eventpb.Event_NodeLeft{}}, ErrInvalid},
		"lowest unknown kind":    {unknown(18), ErrUpgradeNeeded},
		"unknown beside known":   {beside, ErrUpgradeNeeded},
		"unknown envelope field": {unknown(15), ErrInvalid},
		"broken unknown":         {cut, ErrCorrupt},
	} {
		if _, err := KindOf(c.event); !errors.Is(err, c.want) {
			t.Errorf("%s: %v, want %v", name, err, c.want)
		}
	}
}

func policySet(kind eventpb.PolicyKind, namespace, name string) *eventpb.Event {
	return &eventpb.Event{Payload: &eventpb.Event_PolicySet{PolicySet: &eventpb.PolicySet{
		Ref: &eventpb.PolicyRef{Kind: kind, Namespace: namespace, Name: name},
	}}}
}

func TestStreamOf(t *testing.T) {
	const (
		np   = eventpb.PolicyKind_NETWORK_POLICY
		cnp  = eventpb.PolicyKind_CILIUM_NETWORK_POLICY
		ccnp = eventpb.PolicyKind_CILIUM_CLUSTERWIDE_NETWORK_POLICY
	)
	ref := &eventpb.EndpointRef{Namespace: "default", Name: "web"}
	for _, c := range []struct {
		event *eventpb.Event
		want  string // empty: ErrInvalid
	}{
		{policySet(np, "default", "web"), "policy/np/default/web"},
		{policySet(cnp, "default", "web"), "policy/cnp/default/web"},
		{policySet(ccnp, "", "web"), "policy/ccnp/web"},
		{policySet(ccnp, "default", "web"), ""},
		{policySet(cnp, "", "web"), ""},
		{policySet(cnp, "default", ""), ""},
		{policySet(cnp, "a/b", "web"), ""},
		{policySet(9, "default", "web"), ""},
		{policySet(0, "default", "web"), ""},
		{&eventpb.Event{Payload: &eventpb.Event_PolicySet{PolicySet: &eventpb.PolicySet{}}}, ""},
		{&eventpb.Event{Payload: &eventpb.Event_PolicyDeleted{PolicyDeleted: &eventpb.PolicyDeleted{
			Ref: &eventpb.PolicyRef{Kind: np, Namespace: "a", Name: "b"},
		}}}, "policy/np/a/b"},
		{&eventpb.Event{Payload: &eventpb.Event_NamespaceSet{NamespaceSet: &eventpb.NamespaceSet{Name: "a"}}}, "namespace/a"},
		{&eventpb.Event{Payload: &eventpb.Event_NamespaceDeleted{NamespaceDeleted: &eventpb.NamespaceDeleted{Name: "a"}}}, "namespace/a"},
		{&eventpb.Event{Payload: &eventpb.Event_EndpointCreated{EndpointCreated: &eventpb.EndpointCreated{Ref: ref}}}, "endpoint/default/web"},
		{&eventpb.Event{Payload: &eventpb.Event_EndpointUpdated{EndpointUpdated: &eventpb.EndpointUpdated{Ref: ref}}}, "endpoint/default/web"},
		{&eventpb.Event{Payload: &eventpb.Event_EndpointDeleted{EndpointDeleted: &eventpb.EndpointDeleted{Ref: ref}}}, "endpoint/default/web"},
		{&eventpb.Event{Payload: &eventpb.Event_EndpointDeleted{EndpointDeleted: &eventpb.EndpointDeleted{}}}, ""},
		{&eventpb.Event{Payload: &eventpb.Event_NodeJoined{NodeJoined: &eventpb.NodeJoined{Name: "n"}}}, "node/n"},
		{&eventpb.Event{Payload: &eventpb.Event_NodeUpdated{NodeUpdated: &eventpb.NodeUpdated{Name: "n"}}}, "node/n"},
		{&eventpb.Event{Payload: &eventpb.Event_NodeLeft{NodeLeft: &eventpb.NodeLeft{Name: "n"}}}, "node/n"},
		{&eventpb.Event{Payload: &eventpb.Event_NodeLabelled{NodeLabelled: &eventpb.NodeLabelled{Name: "n"}}}, "node/n"},
		{&eventpb.Event{Payload: &eventpb.Event_NodeRangeAdded{NodeRangeAdded: &eventpb.NodeRangeAdded{Name: "n"}}}, "node/n"},
		{&eventpb.Event{Payload: &eventpb.Event_ServiceSet{ServiceSet: &eventpb.ServiceSet{Ref: &eventpb.ServiceRef{Namespace: "a", Name: "b"}}}}, "service/a/b"},
		{&eventpb.Event{Payload: &eventpb.Event_ServiceDeleted{ServiceDeleted: &eventpb.ServiceDeleted{Ref: &eventpb.ServiceRef{Namespace: "a", Name: "b"}}}}, "service/a/b"},
		{&eventpb.Event{Payload: &eventpb.Event_ServiceExported{ServiceExported: &eventpb.ServiceExported{Ref: &eventpb.ServiceRef{Namespace: "a", Name: "b"}}}}, "export/a/b"},
		{&eventpb.Event{Payload: &eventpb.Event_ServiceDeleted{ServiceDeleted: &eventpb.ServiceDeleted{}}}, ""},
		{&eventpb.Event{Payload: &eventpb.Event_BackendsChanged{BackendsChanged: &eventpb.BackendsChanged{Ref: &eventpb.BackendsRef{Namespace: "a", Name: "b-x7"}}}}, "backends/a/b-x7"},
		{&eventpb.Event{Payload: &eventpb.Event_BackendsDeleted{BackendsDeleted: &eventpb.BackendsDeleted{Ref: &eventpb.BackendsRef{Namespace: "a", Name: "b-x7"}}}}, "backends/a/b-x7"},
		{&eventpb.Event{Payload: &eventpb.Event_BackendsChecked{BackendsChecked: &eventpb.BackendsChecked{Node: "n"}}}, "checks/n"},
		{&eventpb.Event{Payload: &eventpb.Event_BackupRestored{BackupRestored: &eventpb.BackupRestored{Node: "n"}}}, "backup/n"},
		{&eventpb.Event{Payload: &eventpb.Event_DnsObserved{DnsObserved: &eventpb.DnsObserved{Ref: ref}}}, "dns/default/web"},
		{&eventpb.Event{Payload: &eventpb.Event_DnsCollected{DnsCollected: &eventpb.DnsCollected{Ref: ref}}}, "dns/default/web"},
		{&eventpb.Event{Payload: &eventpb.Event_DnsCollected{DnsCollected: &eventpb.DnsCollected{}}}, ""},
		{&eventpb.Event{Payload: &eventpb.Event_DnsChanged{DnsChanged: &eventpb.DnsChanged{Node: "n1"}}}, "dns/n1"},
		{&eventpb.Event{Payload: &eventpb.Event_SnapshotStaged{SnapshotStaged: &eventpb.SnapshotStaged{Restore: "r"}}}, "restore/r"},
		{&eventpb.Event{Payload: &eventpb.Event_SnapshotRestored{SnapshotRestored: &eventpb.SnapshotRestored{Restore: "r"}}}, "restore/r"},
		{&eventpb.Event{Payload: &eventpb.Event_SnapshotAbandoned{SnapshotAbandoned: &eventpb.SnapshotAbandoned{Restore: "r"}}}, "restore/r"},
		{&eventpb.Event{Payload: &eventpb.Event_SnapshotAbandoned{SnapshotAbandoned: &eventpb.SnapshotAbandoned{}}}, ""},
		{&eventpb.Event{Payload: &eventpb.Event_SessionOpened{SessionOpened: &eventpb.SessionOpened{Client: "importer-1"}}}, "session/importer-1"},
		{&eventpb.Event{Payload: &eventpb.Event_SessionOpened{SessionOpened: &eventpb.SessionOpened{}}}, ""},
		{&eventpb.Event{Payload: &eventpb.Event_ClusterConfigured{ClusterConfigured: &eventpb.ClusterConfigured{}}}, "cluster/settings"},
		{&eventpb.Event{Payload: &eventpb.Event_CorrectionsEnabled{CorrectionsEnabled: &eventpb.CorrectionsEnabled{}}}, "cluster/corrections"},
		{&eventpb.Event{Payload: &eventpb.Event_UpgradeFinished{UpgradeFinished: &eventpb.UpgradeFinished{}}}, "cluster/upgrade"},
		{&eventpb.Event{Payload: &eventpb.Event_AssertionSet{AssertionSet: &eventpb.AssertionSet{Ref: &eventpb.AssertionRef{Namespace: "a", Name: "b"}}}}, "assertion/a/b"},
		{&eventpb.Event{Payload: &eventpb.Event_PolicyConfigured{PolicyConfigured: &eventpb.PolicyConfigured{}}}, "cluster/policy"},
		{&eventpb.Event{Payload: &eventpb.Event_TimeSetBack{TimeSetBack: &eventpb.TimeSetBack{}}}, "cluster/time"},
		{&eventpb.Event{Payload: &eventpb.Event_CaRotated{CaRotated: &eventpb.CaRotated{}}}, "cluster/ca"},
		{&eventpb.Event{Payload: &eventpb.Event_CaRetired{CaRetired: &eventpb.CaRetired{}}}, "cluster/ca"},
		{&eventpb.Event{Payload: &eventpb.Event_ClusterRecovered{ClusterRecovered: &eventpb.ClusterRecovered{}}}, "cluster/recovery"},
		{&eventpb.Event{Payload: &eventpb.Event_NodeEncrypted{NodeEncrypted: &eventpb.NodeEncrypted{Name: "n"}}}, "encryption/n"},
		{&eventpb.Event{Payload: &eventpb.Event_KeysRotated{KeysRotated: &eventpb.KeysRotated{}}}, "cluster/keys"},
		{&eventpb.Event{Payload: &eventpb.Event_CredentialIssued{CredentialIssued: &eventpb.CredentialIssued{Id: "a1"}}}, "credential/a1"},
		{&eventpb.Event{Payload: &eventpb.Event_CredentialRevoked{CredentialRevoked: &eventpb.CredentialRevoked{Id: "a1"}}}, "credential/a1"},
		{&eventpb.Event{Payload: &eventpb.Event_CredentialRevoked{CredentialRevoked: &eventpb.CredentialRevoked{Id: "a/1"}}}, ""},
		{noteEvent("deploy/shop", `{"version": 2}`), "note/deploy/shop"},
		{noteEvent("policy", "1"), "note/policy"},
		{noteEvent("", "1"), ""},
		{noteEvent("/a", "1"), ""},
		{noteEvent("a//b", "1"), ""},
		{noteEvent("a b", "1"), ""},
		{noteEvent("a", "{"), ""},
		{noteEvent("a", ""), ""},
		{noteEvent(strings.Repeat("a", MaxNoteStreamBytes+1), "1"), ""},
		{noteEvent("a", `"`+strings.Repeat("a", MaxNoteBytes)+`"`), ""},
	} {
		got, err := StreamOf(c.event)
		if got != c.want || (c.want == "") != errors.Is(err, ErrInvalid) {
			t.Errorf("%v: %q, %v; want %q", c.event, got, err, c.want)
		}
	}
}

func noteEvent(stream, json string) *eventpb.Event {
	return &eventpb.Event{Payload: &eventpb.Event_Note{Note: &eventpb.Note{Stream: stream, Json: json}}}
}

// Every combination of role, kind and origin.
func TestAuthorize(t *testing.T) {
	ref := &eventpb.EndpointRef{Namespace: "default", Name: "web"}
	node := map[string]*eventpb.Event{
		"endpoint-created": {Payload: &eventpb.Event_EndpointCreated{EndpointCreated: &eventpb.EndpointCreated{Ref: ref, Node: "n1"}}},
		"endpoint-updated": {Payload: &eventpb.Event_EndpointUpdated{EndpointUpdated: &eventpb.EndpointUpdated{Ref: ref}}},
		"endpoint-deleted": {Payload: &eventpb.Event_EndpointDeleted{EndpointDeleted: &eventpb.EndpointDeleted{Ref: ref}}},
		"node-joined":      {Payload: &eventpb.Event_NodeJoined{NodeJoined: &eventpb.NodeJoined{Name: "n1"}}},
		"node-updated":     {Payload: &eventpb.Event_NodeUpdated{NodeUpdated: &eventpb.NodeUpdated{Name: "n1"}}},
		"backup-restored":  {Payload: &eventpb.Event_BackupRestored{BackupRestored: &eventpb.BackupRestored{Node: "n1"}}},
		"dns-observed":     {Payload: &eventpb.Event_DnsObserved{DnsObserved: &eventpb.DnsObserved{Ref: ref, Node: "n1"}}},
		"dns-changed":      {Payload: &eventpb.Event_DnsChanged{DnsChanged: &eventpb.DnsChanged{Node: "n1"}}},
		"backends-checked": {Payload: &eventpb.Event_BackendsChecked{BackendsChecked: &eventpb.BackendsChecked{Node: "n1"}}},
		"dns-collected":    {Payload: &eventpb.Event_DnsCollected{DnsCollected: &eventpb.DnsCollected{Ref: ref, Node: "n1"}}},
		"node-encrypted":   {Payload: &eventpb.Event_NodeEncrypted{NodeEncrypted: &eventpb.NodeEncrypted{Name: "n1"}}},
	}
	admin := map[string]*eventpb.Event{
		"policy-set":        policySet(1, "default", "web"),
		"policy-deleted":    {Payload: &eventpb.Event_PolicyDeleted{PolicyDeleted: &eventpb.PolicyDeleted{}}},
		"namespace-set":     {Payload: &eventpb.Event_NamespaceSet{NamespaceSet: &eventpb.NamespaceSet{}}},
		"namespace-deleted": {Payload: &eventpb.Event_NamespaceDeleted{NamespaceDeleted: &eventpb.NamespaceDeleted{}}},

		"cluster-configured":   {Payload: &eventpb.Event_ClusterConfigured{ClusterConfigured: &eventpb.ClusterConfigured{}}},
		"corrections-enabled":  {Payload: &eventpb.Event_CorrectionsEnabled{CorrectionsEnabled: &eventpb.CorrectionsEnabled{}}},
		"cluster-recovered":    {Payload: &eventpb.Event_ClusterRecovered{ClusterRecovered: &eventpb.ClusterRecovered{}}},
		"ca-rotated":           {Payload: &eventpb.Event_CaRotated{CaRotated: &eventpb.CaRotated{}}},
		"upgrade-finished":     {Payload: &eventpb.Event_UpgradeFinished{UpgradeFinished: &eventpb.UpgradeFinished{}}},
		"assertion-set":        {Payload: &eventpb.Event_AssertionSet{AssertionSet: &eventpb.AssertionSet{}}},
		"assertion-deleted":    {Payload: &eventpb.Event_AssertionDeleted{AssertionDeleted: &eventpb.AssertionDeleted{}}},
		"policy-configured":    {Payload: &eventpb.Event_PolicyConfigured{PolicyConfigured: &eventpb.PolicyConfigured{}}},
		"ca-retired":           {Payload: &eventpb.Event_CaRetired{CaRetired: &eventpb.CaRetired{}}},
		"time-set-back":        {Payload: &eventpb.Event_TimeSetBack{TimeSetBack: &eventpb.TimeSetBack{}}},
		"credential-issued":    {Payload: &eventpb.Event_CredentialIssued{CredentialIssued: &eventpb.CredentialIssued{Id: "a"}}},
		"service-set":          {Payload: &eventpb.Event_ServiceSet{ServiceSet: &eventpb.ServiceSet{}}},
		"service-deleted":      {Payload: &eventpb.Event_ServiceDeleted{ServiceDeleted: &eventpb.ServiceDeleted{}}},
		"backends-changed":     {Payload: &eventpb.Event_BackendsChanged{BackendsChanged: &eventpb.BackendsChanged{}}},
		"backends-deleted":     {Payload: &eventpb.Event_BackendsDeleted{BackendsDeleted: &eventpb.BackendsDeleted{}}},
		"workload-set":         {Payload: &eventpb.Event_WorkloadSet{WorkloadSet: &eventpb.WorkloadSet{}}},
		"workload-deleted":     {Payload: &eventpb.Event_WorkloadDeleted{WorkloadDeleted: &eventpb.WorkloadDeleted{}}},
		"node-labelled":        {Payload: &eventpb.Event_NodeLabelled{NodeLabelled: &eventpb.NodeLabelled{Name: "n1"}}},
		"cluster-connected":    {Payload: &eventpb.Event_ClusterConnected{ClusterConnected: &eventpb.ClusterConnected{}}},
		"cluster-disconnected": {Payload: &eventpb.Event_ClusterDisconnected{ClusterDisconnected: &eventpb.ClusterDisconnected{}}},
		"cluster-changed":      {Payload: &eventpb.Event_ClusterChanged{ClusterChanged: &eventpb.ClusterChanged{}}},
		"cluster-checked":      {Payload: &eventpb.Event_ClusterChecked{ClusterChecked: &eventpb.ClusterChecked{}}},
		"service-exported":     {Payload: &eventpb.Event_ServiceExported{ServiceExported: &eventpb.ServiceExported{}}},
		"service-unexported":   {Payload: &eventpb.Event_ServiceUnexported{ServiceUnexported: &eventpb.ServiceUnexported{}}},
		"group-changed":        {Payload: &eventpb.Event_GroupChanged{GroupChanged: &eventpb.GroupChanged{}}},
		"group-forgotten":      {Payload: &eventpb.Event_GroupForgotten{GroupForgotten: &eventpb.GroupForgotten{}}},
		"edge-set":             {Payload: &eventpb.Event_EdgeSet{EdgeSet: &eventpb.EdgeSet{}}},
		"edge-deleted":         {Payload: &eventpb.Event_EdgeDeleted{EdgeDeleted: &eventpb.EdgeDeleted{}}},
		"node-assessed":        {Payload: &eventpb.Event_NodeAssessed{NodeAssessed: &eventpb.NodeAssessed{Name: "n1"}}},
		"addresses-moved":      {Payload: &eventpb.Event_AddressesMoved{AddressesMoved: &eventpb.AddressesMoved{}}},
		"keys-rotated":         {Payload: &eventpb.Event_KeysRotated{KeysRotated: &eventpb.KeysRotated{}}},
		"credential-revoked":   {Payload: &eventpb.Event_CredentialRevoked{CredentialRevoked: &eventpb.CredentialRevoked{Id: "a"}}},
	}
	restorer := map[string]*eventpb.Event{
		"snapshot-staged":    {Payload: &eventpb.Event_SnapshotStaged{SnapshotStaged: &eventpb.SnapshotStaged{}}},
		"snapshot-restored":  {Payload: &eventpb.Event_SnapshotRestored{SnapshotRestored: &eventpb.SnapshotRestored{}}},
		"objects-restored":   {Payload: &eventpb.Event_ObjectsRestored{ObjectsRestored: &eventpb.ObjectsRestored{}}},
		"snapshot-abandoned": {Payload: &eventpb.Event_SnapshotAbandoned{SnapshotAbandoned: &eventpb.SnapshotAbandoned{}}},
	}
	both := map[string]*eventpb.Event{
		"session-opened": {Payload: &eventpb.Event_SessionOpened{SessionOpened: &eventpb.SessionOpened{Client: "c"}}},
		"note":           noteEvent("a", "1"),
	}
	adminOrOwner := map[string]*eventpb.Event{
		"node-left":        {Payload: &eventpb.Event_NodeLeft{NodeLeft: &eventpb.NodeLeft{Name: "n1"}}},
		"node-range-added": {Payload: &eventpb.Event_NodeRangeAdded{NodeRangeAdded: &eventpb.NodeRangeAdded{Name: "n1"}}},
	}
	if n := len(node) + len(admin) + len(restorer) + len(both) + len(adminOrOwner); n != len(kinds) {
		t.Fatalf("the test covers %d of %d kinds", n, len(kinds))
	}
	check := func(name string, e *eventpb.Event, role eventpb.Role, origin string, want bool) {
		e.Actor, e.Origin = &eventpb.Actor{Role: role}, &eventpb.Origin{Node: origin}
		err := Authorize(e)
		if (err == nil) != want || err != nil && !errors.Is(err, ErrForbidden) {
			t.Errorf("%s by %v of %q: %v, want allowed %v", name, role, origin, err, want)
		}
	}
	for _, role := range []eventpb.Role{0, eventpb.Role_ROLE_ADMIN, eventpb.Role_ROLE_NODE, eventpb.Role_ROLE_READER, eventpb.Role_ROLE_RESTORER, 17} {
		for _, origin := range []string{"", "n1", "n2"} {
			for name, e := range admin {
				check(name, e, role, origin, role == eventpb.Role_ROLE_ADMIN)
			}
			for name, e := range both {
				check(name, e, role, origin, role == eventpb.Role_ROLE_ADMIN || role == eventpb.Role_ROLE_NODE && origin != "")
			}
			for name, e := range adminOrOwner {
				check(name, e, role, origin, role == eventpb.Role_ROLE_ADMIN || role == eventpb.Role_ROLE_NODE && origin == "n1")
			}
			for name, e := range restorer {
				check(name, e, role, origin, role == eventpb.Role_ROLE_RESTORER)
			}
			for name, e := range node {
				// These two do not name the endpoint's node, so Authorize cannot check the
				// owner.
				named := name != "endpoint-updated" && name != "endpoint-deleted"
				own := origin == "n1" || origin == "n2" && !named
				check(name, e, role, origin, role == eventpb.Role_ROLE_NODE && own)
			}
		}
	}
	if err := Authorize(policySet(1, "a", "b")); !errors.Is(err, ErrForbidden) {
		t.Errorf("without actor: %v", err)
	}
	if err := Authorize(&eventpb.Event{}); !errors.Is(err, ErrInvalid) {
		t.Errorf("without payload: %v", err)
	}
}

func TestCheckStreamIsStreamOf(t *testing.T) {
	for _, e := range []*eventpb.Event{
		{Payload: &eventpb.Event_NodeLeft{NodeLeft: &eventpb.NodeLeft{Name: "a"}}},
		{Payload: &eventpb.Event_EndpointDeleted{EndpointDeleted: &eventpb.EndpointDeleted{Ref: &eventpb.EndpointRef{Namespace: "a", Name: "b"}}}},
		{Payload: &eventpb.Event_PolicyDeleted{PolicyDeleted: &eventpb.PolicyDeleted{Ref: &eventpb.PolicyRef{Kind: eventpb.PolicyKind_CILIUM_CLUSTERWIDE_NETWORK_POLICY, Name: "a"}}}},
		{Payload: &eventpb.Event_NodeLeft{NodeLeft: &eventpb.NodeLeft{Name: "a/b"}}},
		{Payload: &eventpb.Event_NodeLeft{}},
		{},
	} {
		want, wantErr := StreamOf(e)
		for _, name := range []string{
			"node/a", "node/a/", "node/ab", "node/", "node", "nod", "", "node/a/b", "node//a",
			"endpoint/a/b", "endpoint/a", "endpoint/ab", "endpoint/a/b/", "endpoint/a/bc", "endpoint/aa/b", "endpointa/b",
			"policy/ccnp/a", "policy/ccnp/", "policy/cnp/a",
		} {
			e.Stream = name
			if err := CheckStream(e); (err == nil) != (wantErr == nil && name == want) {
				t.Errorf("%q of an event of %q (%v): %v", name, want, wantErr, err)
			}
		}
	}
}
