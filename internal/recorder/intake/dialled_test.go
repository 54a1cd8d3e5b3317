package intake

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/varve-net/varve/internal/flows"
)

func TestRecorderFindsWhatWasDialled(t *testing.T) {
	const (
		service = `"destination_service":{"namespace":"shop","name":"orders"}`
		before  = `web:0 world:8080 SYN "Type":"SOCK","verdict":"TRACED","socket_cookie":"7",` + service
		after   = `web:0 db:80 SYN "Type":"SOCK","verdict":"TRANSLATED","socket_cookie":"7"`
		another = "web:4001 db:80 SYN"
		orders  = "shop/orders:8080"
		none    = ":0"
	)
	for name, c := range map[string]struct{ specs, want []string }{
		"socket":                     {[]string{before, after, syn}, []string{orders}},
		"one connection each":        {[]string{before, after, syn, another}, []string{orders, none}},
		"another socket":             {[]string{before, strings.Replace(after, `"7"`, `"8"`, 1), syn}, []string{none}},
		"an old translation":         {[]string{before, after, later, syn}, []string{none}},
		"packet":                     {[]string{"web:4000 world:8080 SYN " + service, syn, another}, []string{orders, none}},
		"the server's node is first": {[]string{syn, "web:4000 world:8080 SYN " + service}, []string{orders}},
		"no backend": {
			[]string{`web:4000 world:8080 SYN "verdict":"DROPPED","drop_reason_desc":"SERVICE_BACKEND_NOT_FOUND",` + service},
			[]string{orders},
		},
	} {
		var got []string
		in := intakeOf(shop(t), func(f flows.Flow, _ int) {
			if f.DstName != "" || f.Verdict == flows.Dropped {
				got = append(got, fmt.Sprint(f.Dialled.Service, ":", f.Dialled.Port))
			}
			if f.Volume.Known() {
				t.Errorf("%s: Hubble counts no bytes, but the flow has %+v", name, f.Volume)
			}
		})
		now := time.Now()
		for _, spec := range c.specs {
			if spec == later {
				now = now.Add(10 * time.Second)
				continue
			}
			if err := in.add(parse(t, line(now, spec)).GetFlow(), now.UnixNano()); err != nil {
				t.Fatal(name, err)
			}
		}
		in.finish(t.Context())
		if fmt.Sprint(got) != fmt.Sprint(c.want) {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}
