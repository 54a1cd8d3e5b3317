package fsm

import (
	"slices"

	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// DeclaredDigest is the digest of policies and namespaces as users declared them. It does
// not cover revisions, so it does not depend on when and in which order they were set. The
// cost grows with their number.
func (v View) DeclaredDigest() log.Hash {
	var d log.Digest
	var scratch []byte
	for n := range v.Namespaces() {
		scratch = appendMap(scratch[:0], n.Labels)
		d.Add(declaredNamespace(n.Name, scratch))
	}
	for p := range v.Policies() {
		scratch = appendPolicySet(scratch[:0], p.Set)
		d.Add(declaredPolicy(policyKey(p.Policy.Ref), scratch))
	}
	return d.Sum()
}

func declaredNamespace(name string, labels []byte) log.Hash {
	return log.RowHash("namespace", []byte(name), labels)
}

func declaredPolicy(key string, set []byte) log.Hash {
	return log.RowHash("policy", []byte(key), set)
}

// appendPolicySet appends the encoding of a policy. The message has no map, so equal
// policies have equal bytes. The message was decoded before, so encoding cannot fail.
func appendPolicySet(b []byte, set *eventpb.PolicySet) []byte {
	size := set.SizeVT()
	b = slices.Grow(b, size)
	n, err := set.MarshalToSizedBufferVT(b[len(b) : len(b)+size])
	if err != nil {
		return b
	}
	return b[:len(b)+n]
}
