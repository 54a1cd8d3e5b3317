package audit

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/fsm/vip"
	"github.com/varve-net/varve/internal/kit/guardnote"
	"github.com/varve-net/varve/internal/kit/lagnote"
	"github.com/varve-net/varve/internal/kit/trialnote"
	"github.com/varve-net/varve/internal/restore"
	"github.com/varve-net/varve/internal/x/phrase"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/verdict/finding"
)

// Event is a record of the log, prepared for an answer.
type Event struct {
	Revision log.Revision
	// Kept is false if retention has removed the record. Then only its revision is known.
	Kept   bool
	TimeNS int64
	// EarliestNS is set if a recorder has found the change late. It has happened between this time and TimeNS.
	EarliestNS int64
	Kind       log.Kind
	Stream     string
	Actor      string // as authenticated
	Node       string // that took the request, or that reported the fact
	Rejected   string // why it had no effect; empty: it was applied
	Text       string // what the event says, in one line
	Act        string // what its author has done, in a few words: "changed namespace shop (label env prod removed)"
	// Roles say what the event has to do with the answer. They name only what the event itself has, since teams may see them.
	Roles []string
	// Diff has the lines that the event has changed, as a unified diff. Only the causes and the FlipEvent of a [Why] have it.
	Diff string

	act, details string // the parts of Act
	listing      recorded.Listing
	listed       *eventpb.Listed
	ofWorkload   bool // it creates the endpoint of a pod in Kubernetes
}

// Event fetches a record.
func (a *Auditor) Event(ctx context.Context, revision log.Revision) (Event, error) {
	return a.event(ctx, revision)
}

func (a *Auditor) event(ctx context.Context, revision log.Revision, roles ...string) (Event, error) {
	out := Event{Revision: revision, Roles: roles}
	if revision <= a.Past.Oldest() {
		return out, nil
	}
	var payload *eventpb.Event
	err := a.Past.Read(ctx, revision, revision, func(r log.Record) (err error) {
		out, payload, err = eventOf(&r)
		out.Roles = roles
		return err
	})
	if err == nil && changesNode(out.Kind) && out.Rejected == "" {
		if text := a.nodeChange(ctx, revision, payload); text != "" {
			out.Text = text + spanText(payload)
			out.setAct([]string{"it" + strings.TrimPrefix(text, "node "+subjectOf(out.Stream))})
		}
	}
	return out, err
}

// subjectOf returns the name in a stream.
func subjectOf(stream string) string {
	_, name, _ := strings.Cut(stream, "/")
	return name
}

// eventOf converts a record to an Event, and also returns its content.
func eventOf(r *log.Record) (Event, *eventpb.Event, error) {
	e, err := log.Unmarshal(r.Event)
	if err != nil {
		return Event{}, nil, fmt.Errorf("revision %d: %w", r.Revision, err)
	}
	kind, err := log.KindOf(e)
	if err != nil {
		return Event{}, nil, fmt.Errorf("revision %d: %w", r.Revision, err)
	}
	out := Event{
		Revision: r.Revision, Kept: true, TimeNS: r.TimeNS, Kind: kind, Stream: e.Stream,
		Actor: e.GetActor().GetName(), Node: e.GetOrigin().GetNode(), Rejected: r.Reason, Text: describe(e, kind) + spanText(e),
		EarliestNS: e.GetEarliestUnixNs(), act: finding.Text(actOf(e, kind)), listing: recorded.ListingOf(r.Event), listed: e.Listed,
		ofWorkload: e.GetEndpointCreated().GetWorkloadUid() != "",
	}
	if text := guardnote.Sentence(r.Revision, e) + lagnote.Sentence(e) + trialnote.Sentence(e); text != "" {
		out.Text = text
	}
	out.setAct(nil)
	if statesFact(kind) {
		out.setAct([]string{describe(e, kind)})
	}
	return out, e, nil
}

func actOf(e *eventpb.Event, kind log.Kind) finding.Finding {
	restored := e.GetObjectsRestored()
	switch {
	case restored.GetApplied() != nil:
		const shortHash = 12
		commit := restored.Applied.Commit
		return finding.Applied{Set: restored.Applied.Set, Commit: commit[:min(len(commit), shortHash)]}
	case restored.GetReverts() != 0:
		return finding.Reverted
	case kind == log.KindNodeLeft:
		return finding.Act{Kind: finding.Deleted, Object: "node " + subjectOf(e.Stream)}
	case restored != nil, kind == log.KindSnapshotRestored:
		return finding.Restored
	}
	return finding.ActOf(kind.String(), e.Stream)
}

// spanText returns the end of the text of an event that a recorder has found late; else "".
func spanText(e *eventpb.Event) string {
	switch e.GetEarliestUnixNs() {
	case 0:
		return ""
	case recorded.BeforeTheLog:
		return " (found when the recorder began; it may be older)"
	}
	return fmt.Sprintf(" (found late; it happened after %s)", time.Unix(0, e.GetEarliestUnixNs()).UTC().Format(time.RFC3339))
}

// causes collects revisions, and what each has to do with an answer.
type causes map[log.Revision][]string

func (c causes) add(revision log.Revision, format string, args ...any) {
	role := fmt.Sprintf(format, args...)
	if revision != 0 && !slices.Contains(c[revision], role) {
		c[revision] = append(c[revision], role)
	}
}

// events reads the collected records, sorted by revision.
func (a *Auditor) events(ctx context.Context, c causes) ([]Event, error) {
	out := make([]Event, 0, len(c))
	for _, revision := range slices.Sorted(maps.Keys(c)) {
		e, err := a.event(ctx, revision, c[revision]...)
		if err != nil {
			return nil, err
		}
		out = append(out, e)
	}
	return out, nil
}

func groupText(c *eventpb.GroupChanged) string {
	group := "a group of machines"
	if g, err := policy.GroupFromPB(c.Group); err == nil {
		group = "group " + g.String()
	}
	if c.Failure != "" {
		return fmt.Sprintf("keeps the machines of %s, because its provider fails: %s", group, c.Failure)
	}
	return fmt.Sprintf("%s: new addresses: %d, removed: %d", group, len(c.Members), len(c.Removed))
}

// describe returns what an event says, in one line.
func describe(e *eventpb.Event, kind log.Kind) string {
	name := subjectOf(e.Stream)
	switch p := e.Payload.(type) {
	case *eventpb.Event_PolicySet:
		return fmt.Sprintf("sets policy %s: %s", name, policy.SummarizeRules(p.PolicySet))
	case *eventpb.Event_PolicyDeleted:
		return "deletes policy " + name
	case *eventpb.Event_NamespaceSet:
		return fmt.Sprintf("sets namespace %s, labels %s", name, phrase.Labels(p.NamespaceSet.Labels))
	case *eventpb.Event_NamespaceDeleted:
		return "deletes namespace " + name
	case *eventpb.Event_EndpointCreated:
		c := p.EndpointCreated
		return fmt.Sprintf("creates endpoint %s with %s on node %s, labels %s", name, addresses(c.Addresses), c.Node, phrase.Labels(c.Labels)) + hostPortsText(c.HostPorts)
	case *eventpb.Event_EndpointUpdated:
		if p.EndpointUpdated.NoInterface {
			return fmt.Sprintf("changes endpoint %s, which has no interface, labels %s", name, phrase.Labels(p.EndpointUpdated.Labels))
		}
		return fmt.Sprintf("changes endpoint %s, labels %s", name, phrase.Labels(p.EndpointUpdated.Labels))
	case *eventpb.Event_EndpointDeleted:
		return "deletes endpoint " + name
	case *eventpb.Event_WorkloadSet:
		return fmt.Sprintf("sets workload %s, labels %s", name, phrase.Labels(p.WorkloadSet.Labels))
	case *eventpb.Event_WorkloadDeleted:
		return "deletes workload " + name
	case *eventpb.Event_NodeJoined:
		text := fmt.Sprintf("node %s joins with %s%s", name, addresses(p.NodeJoined.Addresses), rangesText(p.NodeJoined))
		if mode := fsm.Enforcement(p.NodeJoined.EnablePolicy); mode != fsm.EnforceDefault {
			text += ", " + mode.Setting()
		}
		if vip.IsDirectMode(p.NodeJoined.LbMode) {
			text += ", bpf-lb-mode=" + p.NodeJoined.LbMode
		}
		return text
	case *eventpb.Event_NodeUpdated:
		return fmt.Sprintf("node %s now has %s", name, addresses(p.NodeUpdated.Addresses))
	case *eventpb.Event_ServiceSet:
		return serviceText(name, p.ServiceSet)
	case *eventpb.Event_ServiceDeleted:
		return "deletes service " + name
	case *eventpb.Event_BackendsChanged:
		return backendsText(name, p.BackendsChanged)
	case *eventpb.Event_BackendsDeleted:
		return "deletes the list of backends " + name
	case *eventpb.Event_BackendsChecked:
		return checkedText(p.BackendsChecked)
	case *eventpb.Event_DnsObserved:
		o := p.DnsObserved
		return fmt.Sprintf("endpoint %s asks for %s and gets %s", name, strings.TrimSuffix(o.Name, "."), answerText(o))
	case *eventpb.Event_DnsCollected:
		c := p.DnsCollected
		return fmt.Sprintf("endpoint %s loses %s for %s, which had expired", name, addresses(c.Addresses), strings.TrimSuffix(c.Name, "."))
	case *eventpb.Event_DnsChanged:
		return dnsChangedText(p.DnsChanged)
	case *eventpb.Event_NodeLeft:
		return fmt.Sprintf("node %s leaves; its endpoints are removed", name)
	case *eventpb.Event_NodeLabelled:
		return fmt.Sprintf("node %s gets new labels for policies: %s", name, phrase.Labels(p.NodeLabelled.Labels))
	case *eventpb.Event_BackupRestored:
		b := p.BackupRestored
		return fmt.Sprintf("confirms that the log continues from a copy that ends at revision %d; before, it had reached revision %d or more", b.Revision, b.Known)
	case *eventpb.Event_ClusterRecovered:
		return recoveredText(p.ClusterRecovered)
	case *eventpb.Event_TimeSetBack:
		return fmt.Sprintf("sets the log's time back: a clock was ahead, so the times from revision %d up to here are wrong", p.TimeSetBack.First)
	case *eventpb.Event_CaRotated:
		return "makes a new CA, which nodes trust beside the old one"
	case *eventpb.Event_CaRetired:
		if cut := p.CaRetired.CutOff; len(cut) > 0 {
			return "retires the old CA, and cuts off " + strings.Join(cut, ", ")
		}
		return "retires the old CA"
	case *eventpb.Event_ClusterConnected:
		if len(p.ClusterConnected.ReplacesAuthority) > 0 {
			return fmt.Sprintf("follows cluster %s in the rotation of its CA", name)
		}
		return fmt.Sprintf("connects cluster %s, with %s", name, strings.Join(p.ClusterConnected.Ranges, " "))
	case *eventpb.Event_ClusterDisconnected:
		return fmt.Sprintf("disconnects cluster %s and removes everything learned from it", name)
	case *eventpb.Event_ClusterChanged:
		c := p.ClusterChanged
		return fmt.Sprintf("cluster %s reports its changes up to its revision %d: nodes: %d, endpoints: %d, lists of backends: %d, exported services: %d", name, c.Revision,
			len(c.Nodes)+len(c.NodesRemoved), len(c.Endpoints)+len(c.EndpointsRemoved), len(c.Backends)+len(c.BackendsRemoved), len(c.Exports)+len(c.ExportsRemoved))
	case *eventpb.Event_ClusterChecked:
		if p.ClusterChecked.Silent {
			return fmt.Sprintf("cluster %s does not answer; its backends are used last", name)
		}
		return fmt.Sprintf("cluster %s answers again", name)
	case *eventpb.Event_AssertionSet:
		return fmt.Sprintf("sets assertion %s: %s", name, fsm.AssertionText(p.AssertionSet))
	case *eventpb.Event_AssertionDeleted:
		return "deletes assertion " + name
	case *eventpb.Event_ServiceExported:
		return fmt.Sprintf("exports service %s to connected clusters", name)
	case *eventpb.Event_ServiceUnexported:
		return fmt.Sprintf("stops the export of service %s", name)
	case *eventpb.Event_GroupChanged:
		return groupText(p.GroupChanged)
	case *eventpb.Event_GroupForgotten:
		return "removes a group of machines that no policy refers to"
	case *eventpb.Event_EdgeSet:
		return "sets " + vip.Name(p.EdgeSet.GetRef())
	case *eventpb.Event_EdgeDeleted:
		return "deletes " + vip.Name(p.EdgeDeleted.GetRef())
	case *eventpb.Event_NodeAssessed:
		return assessmentText(p.NodeAssessed)
	case *eventpb.Event_AddressesMoved:
		return movesText(p.AddressesMoved)
	case *eventpb.Event_ClusterConfigured:
		return "configures the cluster: endpoints get addresses " + poolsText(p.ClusterConfigured)
	case *eventpb.Event_PolicyConfigured:
		return "configures policies: " + policySettingsText(e)
	case *eventpb.Event_UpgradeFinished:
		return "finishes the upgrade to " + p.UpgradeFinished.Version
	case *eventpb.Event_CorrectionsEnabled:
		return fmt.Sprintf("switches the cluster to the corrected rules %v", fsm.CorrectionsIn(p.CorrectionsEnabled.Corrections))
	case *eventpb.Event_NodeRangeAdded:
		if p.NodeRangeAdded.EndpointCidr == "" {
			return fmt.Sprintf("node %s gets one more range from the pool for its endpoints", name)
		}
		return fmt.Sprintf("node %s also gets %s for its endpoints", name, p.NodeRangeAdded.EndpointCidr)
	case *eventpb.Event_CredentialIssued:
		return credentialText(p.CredentialIssued)
	case *eventpb.Event_CredentialRevoked:
		return "revokes credential " + name
	case *eventpb.Event_NodeEncrypted:
		return encryptedText(p.NodeEncrypted)
	case *eventpb.Event_KeysRotated:
		if p.KeysRotated.Now {
			return "revokes all keys between nodes; each node makes new ones"
		}
		return "makes each node use new keys for the packets that it sends"
	case *eventpb.Event_SnapshotStaged:
		st := p.SnapshotStaged
		if st.Set != "" {
			return fmt.Sprintf("stages part %d of an apply of the set %s: %s", st.Part, st.Set, objectsText(st.Objects, st.Set))
		}
		if len(st.Objects) > 0 {
			return fmt.Sprintf("stages part %d of restore %s: %s", st.Part, name, objectsText(st.Objects, st.Set))
		}
		return fmt.Sprintf("stages part %d of restore %s: namespaces: %d, policies: %d", st.Part, name, len(st.Namespaces), len(st.Policies))
	case *eventpb.Event_SnapshotRestored:
		return fmt.Sprintf("restores policies and namespaces as of revision %d (restore %s)", p.SnapshotRestored.GetSource().GetRevision(), name)
	case *eventpb.Event_ObjectsRestored:
		return restoredText(p.ObjectsRestored)
	case *eventpb.Event_SnapshotAbandoned:
		return fmt.Sprintf("abandons restore %s: %s", name, p.SnapshotAbandoned.Reason)
	case *eventpb.Event_SessionOpened:
		return fmt.Sprintf("client %s opens a session", name)
	case *eventpb.Event_Note:
		if ref, ok := recorded.ParseForeign(name, recorded.ForeignSet); ok {
			return "sets " + ref.String()
		}
		if ref, ok := recorded.ParseForeign(name, recorded.ForeignDeleted); ok {
			return "deletes " + ref.String()
		}
		return fmt.Sprintf("notes %s: %s", name, p.Note.Json)
	}
	return kind.String() + " " + name
}

// rangesText describes the ranges from which a joining node takes the addresses of its endpoints.
func rangesText(j *eventpb.NodeJoined) string {
	var parts []string
	if len(j.EndpointCidrs) > 0 {
		parts = append(parts, strings.Join(j.EndpointCidrs, " "))
	}
	if j.FromPools {
		parts = append(parts, "ranges from the cluster's pools")
	}
	if len(parts) == 0 {
		return ""
	}
	return ", endpoints in " + strings.Join(parts, " and ")
}

func policySettingsText(e *eventpb.Event) string {
	settings, err := fsm.NewPolicySettings(e.GetOrigin().GetCluster(), e.GetPolicyConfigured())
	if err != nil {
		return "invalid settings"
	}
	return settings.String()
}

func poolsText(c *eventpb.ClusterConfigured) string {
	var parts []string
	for _, p := range []*eventpb.Pool{c.Ipv4Pool, c.Ipv6Pool} {
		if p.GetCidr() != "" {
			parts = append(parts, fmt.Sprintf("from %s, /%d per node", p.Cidr, p.MaskSize))
		}
	}
	if len(parts) == 0 {
		return "from the default pools"
	}
	return strings.Join(parts, ", and ")
}

func credentialText(c *eventpb.CredentialIssued) string {
	_, role, _ := strings.Cut(strings.ToLower(c.Role.String()), "_")
	text := fmt.Sprintf("issues %s %s with role %s", strings.ToLower(c.Kind.String()), c.Id, role)
	if c.Name != "" {
		text += " to " + c.Name
	}
	if c.Scope != nil {
		text += ", who " + phrase.Permissions(c.Scope)
	}
	if c.ExpiresUnixNs != 0 {
		text += ", until " + timeText(c.ExpiresUnixNs)
	}
	return text
}

// maxListedChanges limits how many changed names the text of an event lists.
const maxListedChanges = 8

// dnsChangedText lists the addresses that opened and closed for the endpoints of a node.
func dnsChangedText(d *eventpb.DnsChanged) string {
	var out []string
	count := 0
	for _, x := range d.Endpoints {
		endpoint := x.GetRef().GetNamespace() + "/" + x.GetRef().GetName()
		for _, n := range x.Names {
			for _, part := range []struct {
				format    string
				addresses [][]byte
			}{{"allows %s for endpoint %s, which asked for %s", n.Opened}, {"closes %s for endpoint %s, which had learned it for %s", n.Closed}} {
				if len(part.addresses) == 0 {
					continue
				}
				if count++; count <= maxListedChanges {
					out = append(out, fmt.Sprintf(part.format, addresses(part.addresses), endpoint, strings.TrimSuffix(n.Name, ".")))
				}
			}
		}
	}
	text := strings.Join(out, "; ")
	if more := count - maxListedChanges; more > 0 {
		text += fmt.Sprintf("; %d more", more)
	}
	return text
}

// answerText lists the addresses of an answer with their expiry, and the names that led to
// them.
func answerText(o *eventpb.DnsObserved) string {
	var out []string
	for _, a := range o.Addresses {
		if addr, ok := netip.AddrFromSlice(a.GetAddress()); ok {
			out = append(out, fmt.Sprintf("%s until %s", addr, timeText(a.GetExpiresUnixNs())))
		}
	}
	text := strings.Join(out, ", ")
	if len(o.Chain) > 0 {
		text += ", through " + strings.Join(o.Chain, " ")
	}
	return text
}

func timeText(ns int64) string { return time.Unix(0, ns).UTC().Format(time.RFC3339) }

func addresses(raw [][]byte) string {
	var out []string
	for _, b := range raw {
		if a, ok := netip.AddrFromSlice(b); ok {
			out = append(out, a.String())
		}
	}
	if len(out) == 0 {
		return "no address"
	}
	return strings.Join(out, " ")
}

// encryptedText says what a node can decrypt.
func encryptedText(e *eventpb.NodeEncrypted) string {
	if len(e.Keys) == 0 {
		return fmt.Sprintf("node %s no longer encrypts", e.Name)
	}
	var ids, with []string
	certified := false
	for _, k := range e.Keys {
		if len(k.GetPublicKey()) > 0 {
			certified = true
		} else if id := strconv.Itoa(int(k.GetId())); !slices.Contains(ids, id) {
			ids = append(ids, id)
		}
	}
	if len(ids) > 0 {
		with = append(with, "key "+strings.Join(ids, " or "))
	}
	if certified {
		with = append(with, "keys from certificates")
	}
	text := fmt.Sprintf("node %s can decrypt packets with %s, from every node that had announced its key by revision %d", e.Name, strings.Join(with, " or "), e.Ready)
	if e.Scope.GetNodes() {
		text += "; it also encrypts its own packets"
	}
	if e.Scope.GetStrict() {
		text += "; it drops clear text"
	}
	if names := e.Scope.GetDistrusted(); len(names) > 0 {
		text += "; it refuses the key of " + strings.Join(names, ", ")
	}
	return text
}

func recoveredText(r *eventpb.ClusterRecovered) string {
	lost := fmt.Sprintf("events after revision %d may be lost", r.Revision)
	switch {
	case r.Known > r.Revision:
		lost = fmt.Sprintf("at least revisions %d to %d are lost", r.Revision+1, r.Known)
	case r.Revision == 0:
		lost = "the earlier history is lost"
	}
	return fmt.Sprintf("node %s begins epoch %d, because %s; %s", r.Node, r.Epoch, r.Reason, lost)
}

// restoredText describes a restore of objects, a revert or an apply.
func restoredText(r *eventpb.ObjectsRestored) string {
	from, what := r.GetSource().GetRevision(), objectsText(r.Objects, r.Applied.GetSet())
	if r.Parts > 0 {
		what = fmt.Sprintf("the objects in the %d parts of restore %s", r.Parts, r.Restore)
	}
	switch {
	case r.Applied != nil:
		return "applies " + appliedText(r.Applied) + ": " + what
	case r.Reverts == from+1 && strings.HasPrefix(r.Restore, restore.PartialPrefix):
		return fmt.Sprintf("reverts a part of revision %d: %s", r.Reverts, what)
	case r.Reverts == from+1:
		return fmt.Sprintf("reverts revision %d: %s", r.Reverts, what)
	case r.Reverts != 0 && strings.HasPrefix(r.Restore, restore.PartialPrefix):
		return fmt.Sprintf("reverts a part of revisions %d to %d: %s", from+1, r.Reverts, what)
	case r.Reverts != 0:
		return fmt.Sprintf("reverts revisions %d to %d: %s", from+1, r.Reverts, what)
	case r.OtherLog:
		return fmt.Sprintf("restores objects as of revision %d of another log: %s", from, what)
	}
	return fmt.Sprintf("restores objects as of revision %d: %s", from, what)
}

func appliedText(a *eventpb.Applied) string {
	text := "the set " + a.Set
	if a.Commit != "" {
		text += " from commit " + a.Commit
	}
	if a.Uncommitted {
		text += " with uncommitted changes"
	}
	return text
}

// keepsValue reports whether an object of an apply only joins or leaves its set.
func keepsValue(o *eventpb.Object, set string) bool {
	before := slices.DeleteFunc(slices.Clone(o.Sets), func(s string) bool { return s == set })
	if len(before) == len(o.Sets) {
		before = slices.Sorted(slices.Values(append(before, set)))
	}
	had := func(sets []string) bool {
		return bytes.Equal(o.Replaces, fsm.ObjectDigest(&eventpb.Object{Value: o.Value, Sets: sets}))
	}
	return had(before) || had([]string{fsm.DefaultSet})
}

// objectsText describes the objects of a restore, or of an apply of a set.
func objectsText(objects []*eventpb.Object, set string) string {
	if len(objects) == 0 {
		return "changes nothing, and records its request id"
	}
	var out []string
	for _, o := range objects[:min(len(objects), maxListedChanges)] {
		switch {
		case o.GetValue() == nil:
			out = append(out, "deletes "+o.GetStream())
		case set != "" && keepsValue(o, set):
			out = append(out, "keeps "+o.GetStream())
		default:
			out = append(out, "sets "+o.GetStream())
		}
	}
	if more := len(objects) - len(out); more > 0 {
		out = append(out, fmt.Sprintf("%d more", more))
	}
	return strings.Join(out, ", ")
}

// hostPortsText returns the end of the line about a new endpoint; "" if it has no valid host ports.
func hostPortsText(ports []*eventpb.HostPort) string {
	parsed, _ := fsm.ParseHostPorts(ports)
	switch len(parsed) {
	case 0:
		return ""
	case 1:
		return fmt.Sprintf(", host port %s", parsed[0])
	}
	return fmt.Sprintf(", host port %s and %d more", parsed[0], len(parsed)-1)
}
