package clustermesh

import (
	"errors"
	"slices"
	"testing"

	"golang.org/x/net/dns/dnsmessage"

	"github.com/varve-net/varve/fsm"
)

// A response is a DNS message for its query, and fits into a datagram. A response gets none.
func FuzzAnswer(f *testing.F) {
	for _, name := range []string{
		"web.default.svc.clusterset.local.", "_http._tcp.web.default.svc.clusterset.local.", "dns-version.clusterset.local.", ".",
	} {
		query, err := (&dnsmessage.Message{Questions: []dnsmessage.Question{{
			Name: dnsmessage.MustNewName(name), Type: dnsmessage.TypeTXT, Class: dnsmessage.ClassINET,
		}}}).Pack()
		if err != nil {
			f.Fatal(err)
		}
		f.Add(query)
	}
	d := &clustersetDNS{view: fsm.New("test").View}
	f.Fuzz(func(t *testing.T, query []byte) {
		response := d.answer(query, false)
		if response == nil {
			return
		}
		var q, r dnsmessage.Message
		if err := errors.Join(q.Unpack(query), r.Unpack(response)); err != nil || r.ID != q.ID || !slices.Equal(r.Questions, q.Questions) {
			t.Errorf("the response to %+v is %+v, %v", q, r, err)
		}
		if len(response) > mostUDPSize || d.answer(response, false) != nil {
			t.Errorf("the response %+v has %d bytes, or gets a response itself", r, len(response))
		}
	})
}
