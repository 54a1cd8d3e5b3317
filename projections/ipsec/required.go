package ipsec

import "github.com/varve-net/varve/fsm"

// clearTextNS is how long a peer may still send clear text after the log has told it to encrypt.
const clearTextNS = 15e9

// encryptsTo reports whether the log tells a peer never to send clear text to me.
func encryptsTo(me, p *fsm.Node) bool {
	return p.Encryption != nil && me.Encryption != nil && readyFor(me, p) >= p.Encryption.Since
}

// requireEncryption sets [Peer.Required]. A peer that encrypted before this Keeper started has had its time.
func (k *Keeper) requireEncryption(v fsm.View, peers []Peer, now int64) {
	me, ok := v.Node(k.Name)
	if !ok {
		return
	}
	encrypting := map[string]bool{}
	for p := range v.AllNodes() {
		encrypting[p.Name] = encryptsTo(me, p)
	}
	next := map[string]int64{}
	for i := range peers {
		name := peers[i].Name
		if !encrypting[name] {
			continue
		}
		from, known := k.requiredFrom[name]
		if !known && k.started {
			from = now + clearTextNS
		}
		next[name] = from
		peers[i].Required = now >= from
	}
	k.requiredFrom = next
}
