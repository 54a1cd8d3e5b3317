package ipsec

import (
	"fmt"
	"testing"

	"pgregory.net/rapid"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log/eventpb"
)

// pairs are key pairs without cryptography. A boot forgets them.
type pairs struct {
	today   *int
	made    map[string]int // the day of each, by its public key
	refuses string         // a node
}

func (p *pairs) Sign(own *fsm.EncryptionKey) error {
	own.PublicKey, own.Certificates, own.Signature = string(own.Nonce[:]), "certificate", "signature"
	p.made[own.PublicKey] = *p.today
	return nil
}

func (p *pairs) Current(own *fsm.EncryptionKey) bool {
	day, ok := p.made[own.PublicKey]
	return ok && day == *p.today
}

func (p *pairs) Trusts(_ fsm.View, n *fsm.Node, _ *fsm.EncryptionKey) bool {
	return n.Name != p.refuses
}

func (p *pairs) Secret(own, other *fsm.EncryptionKey) Secret {
	if _, ok := p.made[own.PublicKey]; !ok {
		return nil
	}
	return Secret(min(own.PublicKey, other.PublicKey) + max(own.PublicKey, other.PublicKey))
}

// certify restarts a node's agent with keys from certificates, and without its key file.
func (n *network) certify(m *machine) {
	m.file, m.byCertificate = nil, true
	n.restart(m)
}

// Nodes change from the key file to certificates in any order, and days pass. No packet is lost, and no key of the file stays.
func TestNoPacketIsLostToCertificates(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		n := newNetwork(t, 3)
		n.checkAll()
		for range rapid.IntRange(1, 30).Draw(t, "steps") {
			m := n.nodes[rapid.IntRange(0, 2).Draw(t, "node")]
			switch rapid.IntRange(0, 6).Draw(t, "what") {
			case 0:
				n.rotate(false)
			case 1:
				n.certify(m)
			case 2:
				n.today++
			case 3:
				n.pass()
			default:
				m.seen = rapid.IntRange(m.seen, len(n.views)).Draw(t, "sees")
				m.left = rapid.IntRange(0, 4).Draw(t, "killed after")
				n.step(m)
				m.left = 0
			}
			n.eachPair(func(a, b *machine) {
				if a.to[b.name].State != Encrypted || !n.send(a, b, rapid.Bool().Draw(t, "late")) {
					t.Fatalf("a packet from %s to %s is lost: %+v", a.name, b.name, a.to[b.name])
				}
			})
		}
		for _, m := range n.nodes {
			n.certify(m)
		}
		n.checkAll()
		for _, m := range n.nodes {
			if own := m.Own(); len(m.Known) > 0 || len(own) != 1 || !m.pairs.Current(&own[0]) {
				t.Fatalf("%s still knows %d keys of the file, and has %+v", m.name, len(m.Known), own)
			}
		}
	})
}

// A boot loses the private keys. No counter restarts with the same key, and in the end all nodes reach each other.
func TestNoCertifiedKeyCountsTwice(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		n := certifiedNetwork(t, 3)
		for range rapid.IntRange(1, 30).Draw(t, "steps") {
			m := n.nodes[rapid.IntRange(0, 2).Draw(t, "node")]
			switch rapid.IntRange(0, 6).Draw(t, "what") {
			case 0:
				n.rotate(rapid.Bool().Draw(t, "now"))
			case 1:
				n.boot(m)
			case 2: // an agent that cannot store its keys
				clear(m.pairs.made)
				n.restart(m)
			case 3:
				n.today++
			default:
				m.seen = rapid.IntRange(m.seen, len(n.views)).Draw(t, "sees")
				n.step(m)
			}
			n.eachPair(func(a, b *machine) { n.send(a, b, false) })
		}
		n.checkAll()
	})
}

func certifiedNetwork(t interface {
	Fatalf(string, ...any)
	Helper()
}, size int,
) *network {
	n := newNetwork(t, size)
	for _, m := range n.nodes {
		n.certify(m)
	}
	n.settle()
	return n
}

func TestDistrustedKeyIsNotUsed(t *testing.T) {
	n := certifiedNetwork(t, 2)
	a, b := n.nodes[0], n.nodes[1]
	a.pairs.refuses = b.name
	n.rotate(true)
	n.settle()
	if a.to[b.name].State != Waiting || len(a.states) > 0 || n.send(b, a, false) {
		t.Errorf("n1 sends %v, and has %d states", a.to[b.name].State, len(a.states))
	}
	said := announcement(n.log.View(), a.name, a.Own())
	said.Scope = &eventpb.EncryptionScope{Distrusted: []string{b.name}}
	n.append(eventpb.Role_ROLE_NODE, a.name, &eventpb.Event{Payload: &eventpb.Event_NodeEncrypted{NodeEncrypted: said}})
	if pairs, _ := Pairs(n.log.View(), b.name); pairs[0].Problem != "n1 does not trust the key of n2; `varve status` on n1 says why" {
		t.Errorf("%+v", pairs)
	}
}

// Each day another node dies, and keeps that day's key in use. The others must go on rotating.
func TestManyNodesAway(t *testing.T) {
	n := certifiedNetwork(t, maxKeys+3)
	for len(n.nodes) > 2 {
		n.nodes = n.nodes[:len(n.nodes)-1]
		n.today++
		n.settle()
	}
	a, b := n.nodes[0], n.nodes[1]
	if own := a.Own(); len(own) != maxKeys || !a.pairs.Current(&own[maxKeys-1]) || !n.send(a, b, false) {
		t.Errorf("n1 has %d keys, and sends %v", len(own), a.to[b.name].State)
	}
}

func TestPairsWithCertificates(t *testing.T) {
	n := newNetwork(t, 3)
	n.certify(n.nodes[0])
	n.certify(n.nodes[1])
	n.settle()
	pairs, _ := Pairs(n.log.View(), "n1")
	got := fmt.Sprint(pairs[0].SendsByCertificate, pairs[0].ReceivesByCertificate, pairs[0].Problem, "; ", pairs[1].Problem)
	if want := "true true; n1 takes its keys from certificates, n3 from a key file; give both the same --ipsec-key-source"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
