package dns

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// musl builds a client that uses musl's resolver.
func (s *stage) musl() string {
	s.Helper()
	program := filepath.Join(s.TempDir(), "getaddrinfo")
	if out, err := exec.CommandContext(s.Context(), "musl-gcc", "-static", "-O2", "-o", program, "testdata/getaddrinfo.c").CombinedOutput(); err != nil {
		s.Fatalf("musl-gcc: %v\n%s\n`hack/deps.sh dns` installs it", err, out)
	}
	return program
}

// musl's resolver asks for IPv4 and IPv6 addresses at the same time, from one socket. After a REFUSED answer
// it continues to wait, so in this test all denied names get the answer that they do not exist. If an answer is
// cut, old versions use what they got, and newer ones ask again over TCP.
func TestMusl(t *testing.T) {
	t.Parallel()
	w := newResolvers(t, "--tofqdns-dns-reject-response-code", "nameError")
	program := w.musl()
	for i, server := range outsideAddr {
		number := 330 + i
		out, err := w.command(w.client, server, program, fmt.Sprintf("n%d.domain.com", number))
		w.Must(err)
		for _, a := range site(number) {
			if !slices.Contains(strings.Fields(out), a.String()) {
				t.Fatalf("want %s:\n%s", a, out)
			}
			w.reaches(w.client, a)
		}
		if out, err := w.command(w.client, server, program, "n330.example.com"); err == nil {
			t.Fatalf("a name that no rule allows:\n%s", out)
		}
	}
	out, err := w.command(w.client, w.kubeDNS.addr[0], program, "alias.domain.com")
	if err != nil || !strings.Contains(out, site(302)[0].String()) {
		t.Fatalf("an alias: %v\n%s", err, out)
	}
	w.reaches(w.client, site(302)[0])
	out, err = w.command(w.client, outsideAddr[0], program, "big.domain.com")
	if got := len(strings.Fields(out)); err != nil || got < 10 {
		t.Fatalf("an answer that is too long for a datagram: %d addresses, %v\n%s", got, err, out)
	}

	// If a server loses two of three questions, lookups must still succeed, only later.
	for number := range 2 {
		name := fmt.Sprintf("lossy%d.domain.com", number)
		out, err := w.resolving(w.other, outsideAddr[number%2], "timeout:15 attempts:10", program, name)
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		for _, a := range site(340 + number) {
			if !slices.Contains(strings.Fields(out), a.String()) {
				t.Fatalf("%s: want %s:\n%s", name, a, out)
			}
			w.reaches(w.other, a)
		}
	}
	w.equal()
}
