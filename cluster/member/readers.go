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

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/durable"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// While a cluster is upgraded, older nodes cannot read new kinds of events, and would stop at the first one.
// So the leader knows which events each node can read, and refuses all others (ADR 24).

// reader is a node that cannot read all events that this one can.
type reader struct {
	node    string
	version string
	reads   log.Vocabulary
}

// Admit returns an error if some node of the cluster cannot read an event. If a node describes itself, Admit
// only removes the new fields. The node sends them again when all nodes are upgraded.
func (c *Council) Admit(e *eventpb.Event) error {
	older := c.older.Load()
	if older == nil { // not checked yet since this node became the leader
		older = c.findOlder()
	}
	for _, r := range *older {
		if joined := e.GetNodeJoined(); joined != nil {
			r.reads.Trim(joined)
		}
		if lacking := r.reads.Lacks(e); lacking != "" {
			return fmt.Errorf("%w: node %s, of version %s, cannot read %s; upgrade that node first, or remove it if it is gone",
				log.ErrInvalid, r.node, cmp.Or(r.version, "unknown"), lacking)
		}
	}
	return nil
}

// findOlder returns the nodes that cannot read all events that this one can. A node that has not reported yet
// is judged by its version.
func (c *Council) findOlder() *[]reader {
	view, own := c.Log.View(), log.CurrentVocabulary().ID()
	older := []reader{}
	least := sync.OnceValue(func() log.Vocabulary { return leastVocabulary(view) })
	c.mu.Lock()
	defer c.mu.Unlock()
	for n := range view.Nodes() {
		if n.Left || n.ServerID == c.Self || n.ServerID == "" {
			continue
		}
		r, reported := c.reports[n.ServerID]
		if reported && r.Vocabulary == own || !reported && n.Version == c.Version {
			continue
		}
		reads := c.spoken[r.Vocabulary]
		if earlier := c.Earlier[n.Version]; reads == nil && (!reported || r.Vocabulary == earlier.ID()) {
			reads = earlier
		}
		if reads == nil {
			reads = least()
		}
		older = append(older, reader{n.Name, n.Version, reads})
	}
	c.older.Store(&older)
	return &older
}

// leastVocabulary is for a node of which nothing is known. Such a node must read what the log already has
// about nodes. So these fields stay in a node's description; without them it would lose its tunnel.
func leastVocabulary(view fsm.View) log.Vocabulary {
	v := maps.Clone(log.FirstVocabulary())
	joined := (&eventpb.NodeJoined{}).ProtoReflect().Descriptor()
	known := slices.Clone(v[string(joined.Name())])
	for n := range view.Nodes() {
		for field, has := range map[protoreflect.Name]bool{"tunnel_addresses": len(n.TunnelAddresses) > 0, "labels": len(n.Labels) > 0, "native": n.Native} {
			if number := joined.Fields().ByName(field).Number(); has && !slices.Contains(known, number) {
				known = append(known, number)
			}
		}
	}
	slices.Sort(known)
	v[string(joined.Name())] = known
	return v
}

// vocabulariesFile has the vocabularies of the versions that have run in a state directory, by version.
const vocabulariesFile = "vocabularies.json"

// KeepVocabulary stores what this version can read. It returns the same for the versions that have run here
// before and that some node still has. So after an upgrade, this node knows what the others can read before
// they report. If there is an error, the result still has all that could be read.
func KeepVocabulary(stateDir, version string, view fsm.View) (map[string]log.Vocabulary, error) {
	path := filepath.Join(stateDir, vocabulariesFile)
	var stored map[string]string
	if b, err := os.ReadFile(path); err == nil {
		_ = json.Unmarshal(b, &stored) // a damaged file is replaced
	}
	texts, earlier := map[string]string{version: log.CurrentVocabulary().String()}, map[string]log.Vocabulary{}
	for n := range view.Nodes() {
		if text := stored[n.Version]; text != "" && texts[n.Version] == "" {
			if v, err := log.ParseVocabulary(text); err == nil {
				texts[n.Version], earlier[n.Version] = text, v
			}
		}
	}
	if maps.Equal(texts, stored) {
		return earlier, nil
	}
	return earlier, durable.Replace(path, 0o640, func(w io.Writer) error { return json.NewEncoder(w).Encode(texts) })
}

// maxVocabularies is how many vocabularies the leader stores.
const maxVocabularies = 64

// Learn stores a Vocabulary that a node has sent. It returns whether the leader has to ask for the text of
// the named one.
func (c *Council) Learn(id, text string) (want bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if id == "" || id == log.CurrentVocabulary().ID() {
		return false
	}
	if _, known := c.spoken[id]; known {
		return false
	}
	v, err := log.ParseVocabulary(text)
	if text == "" || err != nil || v.ID() != id || len(c.spoken) >= maxVocabularies {
		return true
	}
	if c.spoken == nil {
		c.spoken = map[string]log.Vocabulary{}
	}
	c.spoken[id] = v
	return false
}

// forEarlier removes new fields from events in which a node describes itself, for a leader with an older
// version that does not know vocabularies. changed is false if there was nothing to remove.
func forEarlier(events [][]byte) (out [][]byte, changed bool, err error) {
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
		log.FirstVocabulary().Trim(joined)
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
