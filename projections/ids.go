package projections

import (
	"crypto/sha256"
	"fmt"
	"net/netip"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log"
)

// content collects the bytes from which an id is computed. Every part has its length or a
// fixed size, so different parts never give the same bytes.
type content struct{ b []byte }

func (c *content) str(s string) *content {
	c.b = le.AppendUint32(c.b, uint32(len(s)))
	c.b = append(c.b, s...)
	return c
}

func (c *content) num(n uint64) *content {
	c.b = le.AppendUint64(c.b, n)
	return c
}

func (c *content) flag(f bool) *content {
	if f {
		return c.num(1)
	}
	return c.num(0)
}

// ids computes the ids of contents, and checks that two contents never have the same id.
// err is the first collision; ids computed after it must not be used.
type ids struct {
	seed  string
	seen  map[idKey]log.Hash
	ports map[string]log.Hash // hashes of sets of named ports, because many endpoints have the same set
	err   error
	// These only save allocations.
	scratch, rowContent content
}

type idKey struct {
	kind string
	id   uint64
}

func newIDs(cluster string) *ids {
	return &ids{seed: cluster, seen: make(map[idKey]log.Hash), ports: make(map[string]log.Hash)}
}

// copiedContent is the largest content that is copied for its hash.
const copiedContent = 4096

func (x *ids) hash(kind string, c *content) log.Hash {
	x.scratch.b = x.scratch.b[:0]
	x.scratch.str(x.seed).str(kind)
	if len(c.b) <= copiedContent {
		x.scratch.b = append(x.scratch.b, c.b...)
		return sha256.Sum256(x.scratch.b)
	}
	h := sha256.New()
	h.Write(x.scratch.b)
	h.Write(c.b)
	return log.Hash(h.Sum(nil))
}

// claim records that an id belongs to the content with hash h. No content may have the id
// 0, which means "nothing" in every map.
func (x *ids) claim(kind string, id uint64, h log.Hash) uint64 {
	k := idKey{kind, id}
	if other, ok := x.seen[k]; (ok && other != h) || id == 0 {
		if x.err == nil {
			x.err = fmt.Errorf("%s %#x: %w; rename the cluster, because its name decides the ids", kind, id, ErrCollision)
		}
		return id
	}
	x.seen[k] = h
	return id
}

// release forgets an id that is not in use any more.
func (x *ids) release(kind string, id uint64) { delete(x.seen, idKey{kind, id}) }

func (x *ids) id(kind string, c *content) uint64 {
	h := x.hash(kind, c)
	return x.claim(kind, le.Uint64(h[:]), h)
}

// class returns the id of a class in the class map. The id also contains the base class,
// and never equals one.
func (x *ids) class(base uint64, c *content) uint64 {
	h := x.hash("class", c)
	return x.claim("class", abi.ClassOf(base, le.Uint64(h[:])), h)
}

// cidrPeer returns the peer number of a prefix.
func (x *ids) cidrPeer(p netip.Prefix) uint64 {
	var c content
	c.str(p.String())
	h := x.hash("cidr", &c)
	id := le.Uint64(h[:])&^abi.PeerCIDRv6 | abi.PeerCIDR
	if p.Addr().Is6() {
		id |= abi.PeerCIDRv6
	}
	return x.claim("cidr", id, h)
}

// row returns the id of a policy row.
func (x *ids) row(k abi.PolicyKey, d decision) uint64 {
	c := &x.rowContent
	c.b = appendPolicyKey(c.b[:0], k)
	c.num(uint64(d.verdict)).num(uint64(d.flags()))
	if d.dns != nil {
		c.str(d.dns.String())
	}
	if d.l7 != nil {
		c.str(d.l7.Text())
	}
	return x.id("row", c)
}

// keptPorts limits how many hashes of sets of named ports are cached.
const keptPorts = 1024

// endpointPeer returns the peer number of an identity with a set of named ports. Only two
// sets of the same identity could collide.
func (x *ids) endpointPeer(identity uint32, ports []fsm.NamedPort) uint64 {
	return x.markedPeer(identity, ports, nil)
}

// markedPeer is endpointPeer for an address with marks. The identity may be a reserved one.
func (x *ids) markedPeer(identity uint32, ports []fsm.NamedPort, marks []string) uint64 {
	if len(ports)+len(marks) == 0 {
		return uint64(identity)
	}
	var c content
	for _, p := range ports {
		c.str(p.Name).num(uint64(p.Protocol)).num(uint64(p.Port))
	}
	for _, mark := range marks {
		c.str(mark).num(0) // no port has the protocol 0
	}
	h, ok := x.ports[string(c.b)]
	if !ok {
		if len(x.ports) >= keptPorts {
			clear(x.ports)
		}
		h = x.hash("named-ports", &c)
		x.ports[string(c.b)] = h
	}
	const half = 1<<31 - 1
	upper := le.Uint64(h[:]) & half
	if upper == 0 {
		upper = half
	}
	return x.claim("peer", upper<<32|uint64(identity), h)
}
