package ipsec

import (
	"net/netip"
	"slices"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log"
)

// Node is what a node knows in addition to the log.
type Node struct {
	Name string
	// File holds the keys of its key file, and earlier ones as long as the node knows them.
	File []Key
	// Own holds its keys that are announced or will be. Revision is 0 for those that are
	// not announced yet.
	Own []fsm.EncryptionKey
	// Spent holds own nonces that must be replaced, because the kernel lost a state that
	// was made with them.
	Spent map[[16]byte]bool

	certificates Certificates
}

// Plan lists the states that the kernel of a node should have.
type Plan struct {
	// Receive are the associations for packets from other nodes, and Send those for packets
	// to them, now or soon.
	Receive, Send []Association
	Peers         []Peer
}

// Peer says how a node sends to an address of another node.
type Peer struct {
	Name     string
	Src, Dst netip.Addr
	State    PeerState
	Send     Association // the association to use, if State is Encrypted
	// Required says that the other node encrypts all that it sends, so clear text with its address is forged. A [Keeper] sets it.
	Required bool
}

// PeerState says whether a node can send encrypted packets to another.
type PeerState uint8

// States of a Peer.
const (
	// Plain: the other node does not encrypt, or never could decrypt packets from this one.
	Plain PeerState = iota
	// Waiting: the nodes could encrypt before. Until they can again, nothing may be sent in
	// clear text.
	Waiting
	Encrypted
)

func (s PeerState) String() string { return [...]string{"plain", "waiting", "encrypted"}[s] }

// chooseKeys returns the keys for sending to another node: the last ones that the receiver can
// use. The receiver has the keys of the sender up to revision ready. Nil: there are none.
func chooseKeys(from, to []fsm.EncryptionKey, ready log.Revision) (f, t *fsm.EncryptionKey) {
	for i := range slices.Backward(from) {
		if from[i].Revision == 0 || from[i].Revision > ready {
			continue
		}
		for j := range slices.Backward(to) {
			if sameKey(&from[i], &to[j]) && to[j].Revision != 0 {
				return &from[i], &to[j]
			}
		}
	}
	return nil, nil
}

// sameKey reports whether two nodes have the same key in their files.
func sameKey(a, b *fsm.EncryptionKey) bool { return a.ID == b.ID && a.Check == b.Check }

// secret returns the key of the file for an announced key; nil if the node does not know
// it. other is the key of the other node.
func (n *Node) secret(k, other *fsm.EncryptionKey) Secret {
	if isCertified(*k) && n.certificates != nil {
		return n.certificates.Secret(k, other)
	}
	for i := range n.File {
		if n.File[i].ID == k.ID && n.File[i].Check == k.Check {
			return n.File[i].Secret
		}
	}
	return nil
}

// peers yields the nodes to which endpoints of this node send packets.
func peers(v fsm.View, own string) func(func(*fsm.Node) bool) {
	return func(yield func(*fsm.Node) bool) {
		for p := range v.AllNodes() {
			if p.Name != own && !p.Left && len(p.TunnelAddresses) > 0 && !yield(p) {
				return
			}
		}
	}
}

// readyFor returns the revision up to which a node has the keys of a peer. It counts in the
// log of the peer's cluster.
func readyFor(me *fsm.Node, p *fsm.Node) log.Revision {
	switch {
	case me.Encryption == nil:
		return 0
	case p.Cluster() != "":
		return me.Encryption.ReadyFor(p.Cluster())
	default:
		return me.Encryption.Ready
	}
}

// Plan returns the states that the kernel should have at a View.
func (n *Node) Plan(v fsm.View) (out Plan) {
	me, ok := v.Node(n.Name)
	if !ok || me.Left {
		return out
	}
	for p := range peers(v, n.Name) {
		for _, dst := range p.TunnelAddresses {
			at := slices.IndexFunc(me.TunnelAddresses, func(a netip.Addr) bool { return a.Is4() == dst.Is4() })
			if at < 0 {
				continue
			}
			src := me.TunnelAddresses[at]
			peer := Peer{Name: p.Name, Src: src, Dst: dst}
			if p.Encryption != nil {
				if me.Encryption != nil && p.Encryption.Ready >= me.Encryption.Since {
					peer.State = Waiting
				}
				seen, keys := readyFor(me, p), n.keysOf(v, p)
				send := n.associations(n.Own, keys, p.Encryption.Ready, seen, p.Name, src, dst, true)
				if f, _ := chooseKeys(n.Own, keys, p.Encryption.Ready); f != nil {
					peer.State, peer.Send = Encrypted, send[len(send)-1]
				}
				out.Send = append(out.Send, send...)
				out.Receive = append(out.Receive, n.associations(keys, n.Own, seen, seen, p.Name, dst, src, false)...)
			}
			out.Peers = append(out.Peers, peer)
		}
	}
	return out
}

// associations returns the associations for packets from one node to another: the one that
// the sender uses now, and all newer ones, because a sender never returns to an older one.
// This node has said that it has the keys of the other one up to revision seen.
func (n *Node) associations(from, to []fsm.EncryptionKey, ready, seen log.Revision, peer string, src, dst netip.Addr, sends bool) (out []Association) {
	f, t := chooseKeys(from, to, ready)
	for i := range slices.Backward(from) {
		for j := range slices.Backward(to) {
			if !sameKey(&from[i], &to[j]) {
				continue
			}
			own, other := &to[j], &from[i]
			if sends {
				own, other = other, own
			}
			a := associate(n.secret(own, other), &from[i], &to[j], src, dst)
			a.Peer, a.Own, a.Seen = peer, own.Nonce, other.Revision <= seen
			out = append(out, a)
			if &from[i] == f && &to[j] == t {
				return out
			}
		}
	}
	return out
}

// KeysToAnnounce returns the keys that a node should announce at a View. Each key of the file gets a new nonce if it
// has had none since the last rotation. Earlier keys stay as long as some node needs them. The node sends with the
// last key of the result. This is always the last key of the file, even if the node announced it before another one.
// draw returns a new nonce.
func (n *Node) KeysToAnnounce(v fsm.View, file []Key, draw func() [16]byte) []fsm.EncryptionKey {
	me, ok := v.Node(n.Name)
	if !ok {
		return nil
	}
	var renew log.Revision
	if me.Encryption != nil {
		renew = me.Encryption.Renew
	}
	own := slices.Clone(n.Own)
	needed := map[[16]byte]bool{}
	for at, f := range file {
		var last *fsm.EncryptionKey
		for i := range own {
			if own[i].ID == f.ID && own[i].Check == f.Check {
				last = &own[i]
			}
		}
		if last == nil || last.Revision != 0 && last.Revision <= renew || n.Spent[last.Nonce] || n.isOutdated(last) ||
			at == len(file)-1 && last != &own[len(own)-1] {
			own = append(own, fsm.EncryptionKey{ID: f.ID, Check: f.Check, Nonce: draw()})
			last = &own[len(own)-1]
		}
		needed[last.Nonce] = true
	}
	// Keep an old key while a node sends or receives with it.
	for p := range peers(v, n.Name) {
		if p.Encryption == nil {
			continue
		}
		keys := n.keysOf(v, p)
		if f, _ := chooseKeys(own, keys, p.Encryption.Ready); f != nil {
			needed[f.Nonce] = true
		}
		if _, t := chooseKeys(keys, own, readyFor(me, p)); t != nil {
			needed[t.Nonce] = true
		}
	}
	return withinLimit(slices.DeleteFunc(own, func(k fsm.EncryptionKey) bool { return !needed[k.Nonce] }))
}

// Announced reports whether the log already says what the node can receive at the View: its
// own keys, and those of others.
func (n *Node) Announced(v fsm.View) bool {
	me, ok := v.Node(n.Name)
	if !ok || me.Encryption == nil || len(me.Encryption.Keys) != len(n.Own) {
		return false
	}
	for i, k := range me.Encryption.Keys {
		if k.Nonce != n.Own[i].Nonce {
			return false
		}
	}
	for p := range peers(v, n.Name) {
		if p.Encryption != nil && newest(p.Encryption.Keys) > readyFor(me, p) {
			return false
		}
	}
	return true
}

func newest(keys []fsm.EncryptionKey) (rev log.Revision) {
	for _, k := range keys {
		rev = max(rev, k.Revision)
	}
	return rev
}

// Ready returns the revisions up to which a node has the keys of others, for this cluster and for each other one. The
// result is valid as soon as the kernel matches the Plan of the View.
func Ready(v fsm.View, own string) (log.Revision, []fsm.ClusterReady) {
	var clusters []fsm.ClusterReady
	for p := range peers(v, own) { // sorted by name, so nodes of one cluster are together
		if p.Cluster() == "" || p.Encryption == nil {
			continue
		}
		at := slices.IndexFunc(clusters, func(c fsm.ClusterReady) bool { return c.Name == p.Cluster() })
		if at < 0 {
			clusters = append(clusters, fsm.ClusterReady{Name: p.Cluster()})
			at = len(clusters) - 1
		}
		clusters[at].Revision = max(clusters[at].Revision, newest(p.Encryption.Keys))
	}
	slices.SortFunc(clusters, func(a, b fsm.ClusterReady) int {
		if a.Name < b.Name {
			return -1
		}
		return 1
	})
	return v.Revision(), clusters
}
