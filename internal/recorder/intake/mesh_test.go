package intake

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/internal/flows"
)

func TestWhatCiliumWrites(t *testing.T) {
	const web = `"identity":256,"namespace":"shop","pod_name":"web"`
	for name, c := range map[string]struct {
		more, source string
		want         []uint32 // the identities of the recorded clients
		drops        string
	}{
		"a node of another cluster": {more: `"node_name":"west/one"`, source: web},
		"a pod of another cluster":  {`"node_name":"east/one"`, web + `,"cluster_name":"west"`, []uint32{abi.IdentityOtherCluster}, ""},
		"the proxy for Ingress":     {"", `"identity":8,"labels":["reserved:ingress"]`, []uint32{abi.IdentityIngress}, ""},
		"an unknown reason":         {`"verdict":"DROPPED","drop_reason":189`, web, nil, "1 of reason 189"},
	} {
		var got []uint32
		in := intakeOf(shop(t), func(f flows.Flow, _ int) { got = append(got, f.SrcIdentity) })
		in.meshName = func() string { return "east" }
		text := strings.Replace(line(time.Now(), "world:4000 db:80 SYN "+c.more), `"identity":16777217`, c.source, 1)
		if err := in.add(parse(t, text).GetFlow(), 1); err != nil {
			t.Fatal(err)
		}
		in.finish(t.Context())
		if !slices.Equal(got, c.want) || !strings.HasSuffix(in.describeDrops(), c.drops) {
			t.Errorf("%s: clients %v, want %v; %q", name, got, c.want, in.describeDrops())
		}
	}
}
