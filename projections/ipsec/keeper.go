package ipsec

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log/eventpb"
)

// Kernel is the part of the node's kernel that a Keeper needs.
type Kernel interface {
	// States returns the states that a Keeper has added, also before a restart, with the
	// number of packets of each.
	States(ctx context.Context) (map[State]uint64, error)
	// Add adds a state. The error is ErrTaken if another state prevents it.
	Add(ctx context.Context, a Association) error
	// Direct makes the kernel encrypt packets to each Peer as the Peer says, without an interruption. It returns the
	// changes that somebody else had made in the kernel.
	Direct(ctx context.Context, peers []Peer) (changed []string, err error)
	Remove(ctx context.Context, s State) error
}

// ErrTaken: the receiver already uses the SPI for another sender.
var ErrTaken = errors.New("the SPI is in use")

// graceNS is how long a state stays after the last packet that could need it.
const graceNS = 5e9

// Keeper makes a node's kernel match the log, and reports what the log must know about the
// node. Only one caller may use it at a time.
//
// A change of keys loses no packet, because it has a fixed order. First the kernel can
// decrypt with a new key, then the log says so, and then others encrypt with it. A state is
// removed only after its successor was used. A removed state is never created again,
// because its counter would start again with the same key.
type Keeper struct {
	Name     string
	Kernel   Kernel
	NewNonce func() [16]byte
	// Known are keys that were in the key file and are still in use. When an agent
	// restarts, it must get the keys of the previous one. Without them, nodes that do not
	// have the new keys yet cannot accept new nonces.
	Known []Key
	// Certificates lets the node use keys from certificates that it has announced before. With
	// ByCertificate it also makes new ones, and prefers them to those of the file.
	Certificates  Certificates
	ByCertificate bool

	own     []fsm.EncryptionKey
	spent   map[[16]byte]bool
	made    map[[16]byte]map[State]bool // key: own nonce
	started bool
	idle    map[State]int64 // since when a state is not needed
	// requiredFrom has the time from which each peer that encrypts may send no clear text.
	requiredFrom map[string]int64
}

// Outcome is the result of a Step.
type Outcome struct {
	// Announce is the event to append; nil: the log is up to date.
	Announce *eventpb.NodeEncrypted
	// Changed lists what somebody else had changed in the kernel.
	Changed []string
	Peers   []Peer
}

// Step makes the kernel match a View, and returns what to append. file holds the keys of
// the key file, and now is in nanoseconds.
func (k *Keeper) Step(ctx context.Context, v fsm.View, file []Key, now int64) (out Outcome, err error) {
	for _, f := range file {
		if !slices.ContainsFunc(k.Known, f.equal) {
			k.Known = append(k.Known, f)
		}
	}
	if k.ByCertificate {
		file = append(slices.Clip(file), certified)
	}
	if k.idle == nil {
		k.idle, k.spent, k.made = map[State]int64{}, map[[16]byte]bool{}, map[[16]byte]map[State]bool{}
	}
	have, err := k.Kernel.States(ctx)
	if err != nil {
		return out, err
	}
	if ended := k.adopt(v); ended {
		for _, s := range slices.SortedFunc(maps.Keys(have), State.compare) {
			err = errors.Join(err, k.Kernel.Remove(ctx, s))
		}
		clear(have)
	}
	var n Node
	var plan Plan
	for range 4 { // one round is enough, unless somebody else removed states
		n = Node{Name: k.Name, File: k.Known, Own: k.own, Spent: k.spent, certificates: k.Certificates}
		n.Own = n.KeysToAnnounce(v, file, k.NewNonce)
		if failed := k.sign(n.Own); failed != nil {
			return out, errors.Join(err, failed)
		}
		k.own = n.Own
		plan = n.Plan(v)
		lost, adding := k.add(ctx, plan, have)
		err = errors.Join(err, adding)
		spent := len(k.spent)
		for _, a := range lost {
			own := k.own[slices.IndexFunc(k.own, func(o fsm.EncryptionKey) bool { return o.Nonce == a.Own })]
			if forgotten := isCertified(own) && a.Key == nil; !k.spent[a.Own] && !forgotten {
				out.Changed = append(out.Changed, fmt.Sprintf("the state of %s from %s to %s was missing; a new one replaces it", keyName(own), a.Src, a.Dst))
			}
			k.spent[a.Own] = true
		}
		if len(k.spent) == spent {
			break
		}
	}
	k.requireEncryption(v, plan.Peers, now)
	k.started = true
	changed, directed := k.Kernel.Direct(ctx, plan.Peers)
	out.Changed, out.Peers = append(out.Changed, changed...), plan.Peers
	if err = errors.Join(err, directed); err != nil {
		return out, err
	}
	if err := k.remove(ctx, plan, file, have, now); err != nil {
		return out, err
	}
	if !n.Announced(v) {
		out.Announce = announcement(v, k.Name, k.own)
	}
	return out, nil
}

// adopt takes the node's own keys from the log. ended is true if all old keys must be
// removed now.
func (k *Keeper) adopt(v fsm.View) (ended bool) {
	me, ok := v.Node(k.Name)
	if !ok || me.Encryption == nil {
		k.own = slices.DeleteFunc(k.own, func(o fsm.EncryptionKey) bool { return o.Revision != 0 })
		return false
	}
	inLog := me.Encryption.Keys
	if !k.started {
		k.own = slices.Clone(inLog)
		return len(inLog) == 0
	}
	before := len(k.own)
	k.own = slices.DeleteFunc(k.own, func(o fsm.EncryptionKey) bool {
		return o.Revision != 0 && !slices.ContainsFunc(inLog, func(s fsm.EncryptionKey) bool { return s.Nonce == o.Nonce })
	})
	for i := range k.own {
		if at := slices.IndexFunc(inLog, func(s fsm.EncryptionKey) bool { return s.Nonce == k.own[i].Nonce }); at >= 0 {
			k.own[i] = inLog[at]
		}
	}
	return len(inLog) == 0 && len(k.own) < before
}

// add adds the missing states of a plan. lost are states that must not be added, because
// they existed before.
func (k *Keeper) add(ctx context.Context, plan Plan, have map[State]uint64) (lost []Association, err error) {
	empty := len(have) == 0 // the machine has booted
	add := func(a Association) {
		_, there := have[a.State]
		made := k.made[a.Own]
		if made == nil {
			made = map[State]bool{}
			k.made[a.Own] = made
		}
		announced := slices.ContainsFunc(k.own, func(o fsm.EncryptionKey) bool { return o.Nonce == a.Own && o.Revision != 0 })
		switch {
		case there:
		case made[a.State], k.spent[a.Own], a.Key == nil, !k.started && announced && (a.Seen || empty):
			lost = append(lost, a)
			return
		default:
			made[a.State] = true // also if adding fails half way
			switch failed := k.Kernel.Add(ctx, a); {
			case errors.Is(failed, ErrTaken):
				lost = append(lost, a)
				return
			case failed != nil:
				delete(made, a.State)
				err = errors.Join(err, fmt.Errorf("state from %s to %s: %w", a.Src, a.Dst, failed))
				return
			}
			have[a.State] = 0
		}
		made[a.State] = true
	}
	for _, a := range slices.Concat(plan.Receive, plan.Send) {
		add(a)
	}
	return lost, err
}

// remove removes states that nobody uses any more. A state for sending is removed graceNS after the plan stops using
// it. A state for receiving is removed graceNS after a newer one has received its first packet.
func (k *Keeper) remove(ctx context.Context, plan Plan, file []Key, have map[State]uint64, now int64) (err error) {
	wanted, follows := map[State]bool{}, map[State]bool{}
	for _, a := range plan.Receive {
		wanted[a.State] = true
		ends := State{Src: a.Src, Dst: a.Dst}
		follows[ends] = follows[ends] || have[a.State] > 0
	}
	for _, a := range plan.Send {
		wanted[a.State] = true
	}
	for _, s := range slices.SortedFunc(maps.Keys(have), State.compare) {
		used, receives := follows[State{Src: s.Src, Dst: s.Dst}]
		if wanted[s] || receives && !used {
			delete(k.idle, s)
			continue
		}
		since, idle := k.idle[s]
		if !idle {
			k.idle[s] = now
		} else if now-since >= graceNS {
			err = errors.Join(err, k.Kernel.Remove(ctx, s))
			delete(k.idle, s)
		}
	}
	k.Known = slices.DeleteFunc(k.Known, func(f Key) bool {
		return !slices.ContainsFunc(file, f.equal) && !slices.ContainsFunc(k.own, func(o fsm.EncryptionKey) bool { return o.ID == f.ID && o.Check == f.Check })
	})
	own := map[[16]byte]bool{}
	for _, o := range k.own {
		own[o.Nonce] = true
	}
	maps.DeleteFunc(k.made, func(nonce [16]byte, _ map[State]bool) bool { return !own[nonce] })
	maps.DeleteFunc(k.spent, func(nonce [16]byte, _ bool) bool { return k.made[nonce] == nil })
	return err
}

func announcement(v fsm.View, name string, own []fsm.EncryptionKey) *eventpb.NodeEncrypted {
	ready, clusters := Ready(v, name)
	e := (&fsm.Encryption{Keys: own, Ready: ready, Clusters: clusters}).PB()
	for _, k := range e.Keys {
		k.Revision, k.TimeUnixNs = 0, 0
	}
	return &eventpb.NodeEncrypted{Name: name, Keys: e.Keys, Ready: e.Ready, Clusters: e.Clusters}
}
