package ipsec

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/varve-net/varve/fsm"
)

// Pair says how two nodes encrypt their traffic to each other.
type Pair struct {
	Peer string
	// Sends and Receives are the ids of the keys in use; 0: not encrypted.
	Sends, Receives uint8
	SinceNS         int64 // when the keys in use were announced; 0: at least one direction is not encrypted
	Problem         string
	// The key for sending, or for receiving, is from the nodes' certificates.
	SendsByCertificate, ReceivesByCertificate bool
}

// Pairs returns a Pair for each node to which the given one sends. ok is false if that node
// does not exist.
func Pairs(v fsm.View, node string) (out []Pair, ok bool) {
	me, ok := v.Node(node)
	if !ok || me.Left {
		return nil, false
	}
	for p := range peers(v, node) {
		out = append(out, pairOf(me, p))
	}
	return out, true
}

func pairOf(me, p *fsm.Node) Pair {
	pair := Pair{Peer: p.Name}
	if me.Encryption != nil && p.Encryption != nil {
		f, t := chooseKeys(me.Encryption.Keys, p.Encryption.Keys, p.Encryption.Ready)
		g, u := chooseKeys(p.Encryption.Keys, me.Encryption.Keys, readyFor(me, p))
		if f != nil {
			pair.Sends, pair.SendsByCertificate = f.ID, isCertified(*f)
		}
		if g != nil {
			pair.Receives, pair.ReceivesByCertificate = g.ID, isCertified(*g)
		}
		if f != nil && g != nil {
			pair.SinceNS = max(f.TimeNS, t.TimeNS, g.TimeNS, u.TimeNS)
		}
	}
	if pair.Sends == 0 || pair.Receives == 0 {
		pair.Problem = problem(me, p)
	}
	if text := cmp.Or(distrust(me, p), distrust(p, me)); text != "" {
		pair = Pair{Peer: p.Name, Problem: text}
	}
	return pair
}

// Drops says why packets between containers of two nodes are dropped; "" if they pass, encrypted or not. Without keys,
// nodes drop them in strict mode, and if they have encrypted before. me must be a node of this cluster.
func Drops(me, p *fsm.Node) string {
	pair, x, y := pairOf(me, p), me.Encryption, p.Encryption
	strict := x != nil && x.Scope.GetStrict() || y != nil && y.Scope.GetStrict()
	waits := x != nil && y != nil && (pair.Sends == 0 && y.Ready >= x.Since || pair.Receives == 0 && readyFor(me, p) >= y.Since)
	if !strict && !waits {
		return ""
	}
	return pair.Problem
}

// distrust says so if a node refuses the newest key of another.
func distrust(n, other *fsm.Node) string {
	if n.Encryption == nil || !slices.Contains(n.Encryption.Scope.GetDistrusted(), other.Name) {
		return ""
	}
	return fmt.Sprintf("%s does not trust the key of %s; `varve status` on %s says why", n.Name, other.Name, n.Name)
}

// keyName describes a key for people.
func keyName(k fsm.EncryptionKey) string {
	if isCertified(k) {
		return "the certificate's key"
	}
	return fmt.Sprint("key ", k.ID)
}

// problem explains why two nodes do not encrypt in both directions.
func problem(me, p *fsm.Node) string {
	for _, n := range []*fsm.Node{p, me} {
		switch {
		case n.Encryption == nil:
			return fmt.Sprintf("%s does not encrypt; start its agent with --enable-ipsec", n.Name)
		case len(n.Encryption.Keys) == 0:
			return n.Name + " has no new keys yet since all keys were revoked"
		}
	}
	other := false
	for i := range me.Encryption.Keys {
		for j := range p.Encryption.Keys {
			a, b := &me.Encryption.Keys[i], &p.Encryption.Keys[j]
			if sameKey(a, b) {
				return "not both nodes have announced yet that they can decrypt"
			}
			other = other || a.ID == b.ID && !isCertified(*a) && !isCertified(*b)
		}
	}
	for _, both := range [][2]*fsm.Node{{me, p}, {p, me}} {
		if !slices.ContainsFunc(both[0].Encryption.Keys, func(k fsm.EncryptionKey) bool { return !isCertified(k) }) {
			return fmt.Sprintf("%s takes its keys from certificates, %s from a key file; give both the same --ipsec-key-source", both[0].Name, both[1].Name)
		}
	}
	if other {
		return fmt.Sprintf("key %s differs between the key files of %s and %s", ids(me), p.Name, me.Name)
	}
	return fmt.Sprintf("the key file of %s has key %s, that of %s has key %s", p.Name, ids(p), me.Name, ids(me))
}

func ids(n *fsm.Node) string {
	var out []string
	for _, k := range n.Encryption.Keys {
		if id := fmt.Sprint(k.ID); !isCertified(k) && (len(out) == 0 || out[len(out)-1] != id) {
			out = append(out, id)
		}
	}
	return strings.Join(out, " and ")
}
