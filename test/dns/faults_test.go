package dns

import (
	"context"
	"fmt"
	"testing"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
)

// False answers must not open addresses. A slow or dead server must not delay questions to others.
func TestBadServers(t *testing.T) {
	t.Parallel()
	w := newResolvers(t, "--tofqdns-dns-reject-response-code", "nameError")
	type result struct{ code, out string }
	dead := make(chan result, 1)
	go func() {
		out, err := w.client.Output(context.Background(), "dig", "-r", "+tries=1", "+time=60", "@"+outsideAddr[0].String(), "dead.domain.com", "A")
		code := fmt.Sprint(err)
		if m := statusRE.FindStringSubmatch(out); m != nil {
			code = m[1]
		}
		dead <- result{code, out}
	}()
	w.rejected(w.client, outsideAddr[0], "n1.example.com", "NXDOMAIN")

	// An answer with a wrong id must be ignored, even if it comes first.
	w.resolves(w.client, outsideAddr[0], "liar.domain.com", site(303))
	w.reaches(w.client, site(303)[0])
	w.dropped(w.client, site(304)[0])

	// Records of other names must not open addresses, in any section of the answer.
	w.resolves(w.client, outsideAddr[1], "extra.domain.com", site(305))
	for i, a := range site(305) {
		w.reaches(w.client, a)
		w.dropped(w.client, site(306)[i])
		w.dropped(w.client, site(307)[i])
	}

	// A loop of CNAMEs must give no address.
	if code, got, out := w.dig(w.client, outsideAddr[0], "loop.domain.com", "A"); len(got) > 0 {
		t.Fatalf("a loop: %s\n%s", code, out)
	}
	w.resolves(w.client, outsideAddr[0], "slow.domain.com", site(308))
	w.reaches(w.client, site(308)[0])

	// Nobody listens on this port. The client must get an error as soon as the kernel reports that.
	for _, a := range unboundAddr {
		w.rejected(w.client, a, "n1.domain.com", "SERVFAIL")
	}
	if r := <-dead; r.code != "SERVFAIL" {
		t.Fatalf("a server that does not answer: want SERVFAIL:\n%s", r.out)
	}
	w.equal()
}

// observed counts the events in the log in which an address opened for a name.
func (s *stage) observed(ctx context.Context) (map[string]int, error) {
	stream, err := s.client.Log.Read(ctx, connect.NewRequest(&varvev1.ReadRequest{}))
	if err != nil {
		return nil, err
	}
	defer stream.Close()
	names := map[string]int{}
	for stream.Receive() {
		for _, x := range stream.Msg().GetEvent().GetDnsChanged().GetEndpoints() {
			for _, n := range x.Names {
				for _, a := range n.Opened {
					names[fmt.Sprintf("%s %s %x", x.Ref.GetName(), n.Name, a)]++
				}
			}
		}
	}
	return names, stream.Err()
}

// Whichever process dies, names must resolve and addresses must open. At the end the log must have each of
// these events once.
func TestDeaths(t *testing.T) {
	t.Parallel()
	w := newResolvers(t)
	server := w.kubeDNS.addr
	asked := 0
	ask := func(numbers ...int) {
		t.Helper()
		for _, number := range numbers {
			w.resolves(w.client, server[number%2], fmt.Sprintf("n%d.domain.com", number), site(number))
			asked = max(asked, number)
			for _, a := range site(number) {
				w.reaches(w.client, a)
			}
		}
		w.rejected(w.client, server[0], "n1.example.com", "REFUSED")
		w.dropped(w.client, site(299)[0])
		w.dropped(w.other, site(1)[0])
	}
	ask(1, 2)
	w.proxyPID()
	w.agent.Kill()
	ask(1, 2, 3, 4)
	w.killProxy()
	w.startProxy()
	ask(1, 3, 5, 6)
	w.start()
	w.Eventually("the log has every observation", func(ctx context.Context) error {
		got, err := w.observed(ctx)
		if err == nil && len(got) < 2*asked {
			err = fmt.Errorf("%d addresses of %d", len(got), 2*asked)
		}
		return err
	})
	w.equal()
	// If the proxy dies, the agent must start a new one, which must know everything that the old one knew.
	pid := w.proxyPID()
	w.killProxy()
	w.Eventually("another proxy", func(ctx context.Context) error {
		st, err := w.proxy.Status(ctx)
		if err == nil && st.PID == pid {
			err = fmt.Errorf("process %d answers", pid)
		}
		return err
	})
	ask(6, 7, 8)
	w.Eventually("the log has every observation", func(ctx context.Context) error {
		got, err := w.observed(ctx)
		if err == nil && len(got) != 2*asked {
			err = fmt.Errorf("%d addresses of %d", len(got), 2*asked)
		}
		return err
	})
	got, err := w.observed(t.Context())
	w.Must(err)
	for what, times := range got {
		if times != 1 {
			t.Errorf("%s: observed %d times", what, times)
		}
	}
	w.equal()
}
