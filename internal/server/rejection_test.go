package server

import (
	"strings"
	"testing"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/clustermesh"
	"github.com/varve-net/varve/internal/kit/api/access"
	"github.com/varve-net/varve/log/eventpb"
)

// The remedy follows from the rejection's code, not from a word in its reason.
func TestOnlyAnOverlapOfClustersHasItsRemedy(t *testing.T) {
	t.Parallel()
	k := newKit(t, func(c *Config) { c.CA = newAuthority(t) })
	admin := access.WithPeer(t.Context(), &access.Peer{Actor: Actor{Role: eventpb.Role_ROLE_ADMIN, Name: "test"}})
	connectTo := func(name, authority, cidr string) error {
		other := &varvev1.ClusterDescription{
			Name: name, Authority: []byte(authority), Addresses: []string{"192.0.2.1:4747"}, Ranges: []string{cidr},
		}
		mesh := k.server.wired().api.Use[*clustermesh.MeshService]()
		_, err := mesh.Connect(admin, connect.NewRequest(&varvev1.ConnectClusterRequest{Facts: other}))
		return err
	}
	if err := connectTo("overlaps", "a", "10.8.0.0/16"); err != nil {
		t.Fatal(err)
	}
	for err, want := range map[error]bool{connectTo("west", "b", "10.1.0.0/16"): true, connectTo("overlaps", "c", "10.9.0.0/16"): false} {
		codeIs(t, err, connect.CodeFailedPrecondition)
		if strings.Contains(err.Error(), "give one of the clusters other ranges") != want {
			t.Errorf("%v; want the remedy: %t", err, want)
		}
	}
}
