package projections_test

import (
	"errors"
	"fmt"
	"testing"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/projections"
)

// oneRow makes a table of one row, checks its digest, and checks that the row is refused a second time.
func oneRow[K, V comparable](t *testing.T, newTable func([]*projections.Row[K, V]) (projections.Table[K, V], error),
	hash func(K, V) log.Hash, key K, value V, digest string,
) projections.Table[K, V] {
	t.Helper()
	row := &projections.Row[K, V]{Key: key, Value: value}
	table, err := newTable([]*projections.Row[K, V]{row})
	if err != nil {
		t.Fatal(err)
	}
	if got := fmt.Sprintf("%.16s", table.Digest()); got != digest {
		t.Errorf("%T: digest %s, want %s", key, got, digest)
	}
	if hash != nil && hash(key, value) != table.Digest() {
		t.Errorf("%T: hash %s, but digest %s", key, hash(key, value), table.Digest())
	}
	if _, err := newTable([]*projections.Row[K, V]{row, row}); !errors.Is(err, projections.ErrDuplicateKey) {
		t.Errorf("%T: the same key twice: %v", key, err)
	}
	return table
}

// The digests are those that release 0b9c3835 computes.
func TestDeprecatedTables(t *testing.T) {
	oneRow(t, projections.NewEndpoints, projections.HashEndpoint,
		projections.EndpointKey{ID: 1}, abi.EndpointValue{ID: 1, Identity: 300}, "d6672c665ad2f5f0")
	oneRow(t, projections.NewIPCache, projections.HashIPCache, projections.Prefix{PrefixLen: 128},
		abi.IPCacheValue{Peer: 300, Ifindex: 4}, "b8b943bb388db0fe")
	oneRow(t, projections.NewClasses, projections.HashClass, abi.ClassKey{Scope: 1, Peer: 300}, abi.ClassValue{Class: 2}, "446eb17f5e5eba76")
	oneRow(t, projections.NewPolicy, projections.HashPolicy, abi.PolicyKey{Table: 1, Class: 2},
		abi.PolicyValue{Row: 3, Verdict: abi.VerdictAllow}, "a065770b8d36664d")
	tables := projections.Tables{
		Questions: oneRow(t, projections.NewQuestions, nil, projections.QuestionKey{Row: 3}, "*", "a16c079630235d15"),
		Learned:   oneRow(t, projections.NewLearned, nil, projections.LearnedKey{Table: 1, Class: 2}, "example.org.", "cee76e48086902f6"),
	}
	if got, want := fmt.Sprintf("%.16s", tables.NamesDigest()), "705375de388c600c"; got != want {
		t.Errorf("digest of the names %s, want %s", got, want)
	}
}
