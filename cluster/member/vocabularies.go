package member

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/varve-net/varve/cluster/upgrade"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/index"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/internal/x/durable"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/log/raftlog"
)

// Vocabularies knows which events each node can read. While a cluster is upgraded, older nodes cannot read new
// kinds of events, and would stop at the first one. So the leader refuses these events (ADR 24).
type Vocabularies struct {
	self, version string // server id and version of this node
	state         *raftlog.Latest
	earlier       map[string]log.Vocabulary // of other versions that have run on this node, by version

	mu       sync.Mutex
	reported map[string]string           // ids of vocabularies, by server id
	byID     map[string]log.Vocabulary   // by their ids
	older    atomic.Pointer[[]olderNode] // nodes that cannot read all events; nil: not known yet
	olderAt  fsm.Position                // of the view from which older follows; zero after a report that may change it
	nodes    index.NodeFeed
	others   map[string]*fsm.Node // the nodes that have another vocabulary than this one, by name
	renewed  []string             // the servers whose reports others does not follow yet
}

// vocabulariesFile has the vocabularies of the versions that have run in a state directory, by version.
const vocabulariesFile = "vocabularies.json"

// OpenVocabularies stores what this version can read, and loads the same for earlier ones. So after an upgrade,
// this node knows what the others can read before they report. The result is usable also after an error.
func OpenVocabularies(stateDir, self, version string, state *raftlog.Latest) (*Vocabularies, error) {
	rs := &Vocabularies{
		self: self, version: version, state: state,
		earlier: map[string]log.Vocabulary{}, reported: map[string]string{}, byID: map[string]log.Vocabulary{},
	}
	path := filepath.Join(stateDir, vocabulariesFile)
	var stored map[string]string
	if b, err := os.ReadFile(path); err == nil {
		_ = json.Unmarshal(b, &stored) // a damaged file is replaced
	}
	texts := map[string]string{version: log.CurrentVocabulary().String()}
	for other, text := range stored {
		if v, err := log.ParseVocabulary(text); err == nil && text != "" && other != version {
			texts[other], rs.earlier[other] = text, v
		}
	}
	if maps.Equal(texts, stored) {
		return rs, nil
	}
	return rs, durable.Replace(path, 0o640, func(w io.Writer) error { return json.NewEncoder(w).Encode(texts) })
}

// setReported stores which vocabulary a node has named in its report.
func (rs *Vocabularies) setReported(server, vocabulary string) {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	if old, known := rs.reported[server]; !known || old != vocabulary {
		rs.reported[server], rs.olderAt = vocabulary, fsm.Position{}
		rs.renewed = append(rs.renewed, server)
	}
}

// forget drops all reports. Nodes report only to the leader, so they may be out of date in the next term.
func (rs *Vocabularies) forget() {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	clear(rs.reported)
	rs.nodes, rs.others, rs.renewed = index.NodeFeed{}, nil, nil
	rs.older.Store(nil)
	rs.olderAt = fsm.Position{}
}

// olderNode is a node that cannot read all events that this one can.
type olderNode struct {
	node    string
	version string
	reads   log.Vocabulary
	repeats bool // another node reads the same; such nodes come last
}

// Admit returns an error if some node of the cluster cannot read an event, or the previous release during an unfinished
// upgrade. If a node describes itself, Admit only removes the new fields. The node sends them again after the upgrade.
func (rs *Vocabularies) Admit(e *eventpb.Event) error {
	view, _ := rs.state.View() // a log takes no events before it is open
	if err := upgrade.Admit(view, e); err != nil {
		return err
	}
	finishes := e.GetUpgradeFinished() != nil
	older := rs.older.Load()
	if older == nil || finishes { // nil: not checked yet since this node became the leader
		older = rs.findOlder()
	}
	if finishes && len(*older) > 0 {
		return fmt.Errorf("%w: node %s last reported from another version than the leader has; upgrade that node first, and try again",
			log.ErrInvalid, (*older)[0].node)
	}
	if joined := e.GetNodeJoined(); len(*older) > 0 && rs.replacesEnforcement(joined) {
		// Keep the mode in the event, or the event would switch it off. Older nodes have already stopped at the event that set it.
		defer func(mode string) { joined.EnablePolicy = mode }(joined.EnablePolicy)
		joined.EnablePolicy = ""
	}
	for _, r := range *older {
		if r.repeats && e.GetClusterRecovered() == nil {
			break
		}
		if slices.Contains(e.GetClusterRecovered().GetLost(), r.node) {
			continue // it will never read this event
		}
		if joined := e.GetNodeJoined(); joined != nil {
			r.reads.Trim(joined)
		}
		if lacking := r.reads.FirstUnknown(e); lacking != "" {
			return fmt.Errorf("%w: node %s, of version %s, cannot read %s; upgrade that node first, or remove it if it is gone",
				log.ErrInvalid, r.node, cmp.Or(r.version, "unknown"), lacking)
		}
	}
	return nil
}

// replacesEnforcement reports whether a node's description has an enforcement mode, and the log has one for it already.
func (rs *Vocabularies) replacesEnforcement(joined *eventpb.NodeJoined) bool {
	if joined.GetEnablePolicy() == "" {
		return false
	}
	view, open := rs.state.View()
	return open && view.Enforcement(joined.Name) != fsm.EnforceDefault
}

var ownVocabularyID = sync.OnceValue(func() string { return log.CurrentVocabulary().ID() })

// findOlder returns the nodes that cannot read all events that this one can. A node that has not reported yet
// is judged by its version.
func (rs *Vocabularies) findOlder() *[]olderNode {
	view, open := rs.state.View()
	if !open {
		return new([]olderNode)
	}
	return rs.findOlderIn(view)
}

func (rs *Vocabularies) findOlderIn(view fsm.View) *[]olderNode {
	older := []olderNode{}
	least := sync.OnceValue(func() log.Vocabulary { return leastVocabulary(view) })
	type origin struct {
		id, version string
		reported    bool
	}
	var repeating []olderNode
	seen := map[origin]bool{}
	rs.mu.Lock()
	defer rs.mu.Unlock()
	if view.SameRows(rs.olderAt, fsm.ChangeNode, fsm.ChangeEdge) {
		return rs.older.Load()
	}
	rs.olderAt = view.Position()
	rs.followOthers(view)
	for _, name := range slices.Sorted(maps.Keys(rs.others)) {
		n := rs.others[name]
		id, reported := rs.reported[n.ServerID]
		reads := rs.byID[id]
		if earlier := rs.earlier[n.Version]; reads == nil && (!reported || id == earlier.ID()) {
			reads = earlier
		}
		if reads == nil {
			reads = least()
		}
		if from := (origin{id, n.Version, reported}); seen[from] {
			repeating = append(repeating, olderNode{n.Name, n.Version, reads, true})
		} else {
			older, seen[from] = append(older, olderNode{n.Name, n.Version, reads, false}), true
		}
	}
	older = append(older, repeating...)
	rs.older.Store(&older)
	return &older
}

// followOthers updates rs.others. The caller holds rs.mu.
func (rs *Vocabularies) followOthers(view fsm.View) {
	if rs.others == nil {
		rs.others = map[string]*fsm.Node{}
	}
	take := func(was, is *fsm.Node) {
		delete(rs.others, cmp.Or(is, was).Name)
		if !isMember(is) || is.ServerID == rs.self || is.ServerID == "" {
			return
		}
		isSame := is.Version == rs.version
		if id, reported := rs.reported[is.ServerID]; reported {
			isSame = id == ownVocabularyID()
		}
		if !isSame {
			rs.others[is.Name] = is
		}
	}
	rs.nodes.Follow(view, take)
	for _, server := range rs.renewed {
		if n, ok := view.NodeByServer(server); ok && !n.Left {
			take(n, n)
		}
	}
	rs.renewed = nil
}

// leastVocabulary returns the vocabulary to assume for a node of which nothing is known. It is the first vocabulary,
// plus the fields of NodeJoined that the log already uses: every node must be able to read these. Without them, a
// node's description would lose its tunnel addresses.
func leastVocabulary(view fsm.View) log.Vocabulary {
	v := maps.Clone(log.FirstVocabulary())
	joined := (&eventpb.NodeJoined{}).ProtoReflect().Descriptor()
	known := slices.Clone(v[string(joined.Name())])
	for n := range recorded.Members(view) {
		for field, has := range map[protoreflect.Name]bool{"tunnel_addresses": len(n.TunnelAddresses) > 0, "labels": len(n.Labels) > 0, "native": n.Native, "lb_mode": n.LBMode != "", "local_addresses": len(n.LocalAddresses) > 0, "gateways": len(n.Gateways) > 0} {
			if number := joined.Fields().ByName(field).Number(); has && !slices.Contains(known, number) {
				known = append(known, number)
			}
		}
	}
	slices.Sort(known)
	v[string(joined.Name())] = known
	for range view.VIPConfigs(eventpb.EdgeKind_L2_POLICY) {
		// Who reads L2 policies also reads moves. A new leader must move the addresses of a node that it never hears from.
		v["Event"] = append(slices.Clone(v["Event"]), protoreflect.FieldNumber(log.KindAddressesMoved))
		slices.Sort(v["Event"])
		v["AddressesMoved"], v["AddressMove"] = []protoreflect.FieldNumber{1}, []protoreflect.FieldNumber{1, 2, 3}
		break
	}
	return v
}

// maxVocabularies is how many vocabularies the leader stores.
const maxVocabularies = 64

// Learn stores a Vocabulary that a node has sent as text. It returns true if the vocabulary with this id is still
// unknown, so that the leader has to ask for its text.
func (rs *Vocabularies) Learn(id, text string) (want bool) {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	if id == "" || id == ownVocabularyID() {
		return false
	}
	if _, known := rs.byID[id]; known || len(rs.byID) >= maxVocabularies {
		return false
	}
	v, err := log.ParseVocabulary(text)
	if text == "" || err != nil || v.ID() != id {
		return true
	}
	rs.byID[id], rs.olderAt = v, fsm.Position{}
	return false
}

// trimNewest removes the newest field that a node's description has, unless every version can read it. Later
// versions add fields with higher numbers. So if this is repeated until the leader accepts the description, the node
// keeps every field that the leader knows.
func trimNewest(j *eventpb.NodeJoined) {
	m := j.ProtoReflect()
	var newest protoreflect.FieldDescriptor
	m.Range(func(f protoreflect.FieldDescriptor, _ protoreflect.Value) bool {
		if newest == nil || f.Number() > newest.Number() {
			newest = f
		}
		return true
	})
	if newest != nil && !slices.Contains(log.FirstVocabulary()[string(m.Descriptor().Name())], newest.Number()) {
		m.Clear(newest)
	}
}

// trimForOldLeader removes one field from each event in which a node describes itself, for a leader with an older
// version. changed is false if there was nothing to remove.
func trimForOldLeader(events [][]byte) (out [][]byte, changed bool, err error) {
	out = slices.Clone(events)
	for i, b := range events {
		e, err := log.Unmarshal(b)
		if err != nil {
			return nil, false, err
		}
		joined := e.GetNodeJoined()
		if joined == nil {
			continue
		}
		before := proto.Size(joined)
		trimNewest(joined)
		if proto.Size(joined) == before {
			continue
		}
		if out[i], err = log.Marshal(e); err != nil {
			return nil, false, err
		}
		changed = true
	}
	return out, changed, nil
}
