package ui

import (
	"errors"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/varve-net/varve/cluster/trust"
	"github.com/varve-net/varve/internal/kit/component"
)

func TestOnLoopbackThePageUsesHTTP(t *testing.T) {
	s, err := OpenWeb(t.Context(), WebConfig{Address: "127.0.0.1:0", Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	address := s.listener.Addr().String()
	if link := s.Link(http.NotFoundHandler(), false); !strings.HasPrefix(link, "http://"+address+"/") {
		t.Errorf("the link is %s", link)
	}
	if _, err := OpenWeb(t.Context(), WebConfig{Address: address}); !errors.Is(err, component.ErrConfig) {
		t.Errorf("with a port that is in use: %v", err)
	}
}

func TestHalfARenewalKeepsTheOldCertificate(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	authority, err := trust.NewAuthority()
	must(err)
	bundle := func(id string) []byte {
		key, err := trust.NewKey()
		must(err)
		der, err := authority.Issue(key.Public(), id, nil, time.Hour)
		must(err)
		text, err := key.Bundle(der, authority.Certificate())
		must(err)
		return text
	}
	old := bundle("old")
	renewed := bundle("new")
	c := WebConfig{CertFile: filepath.Join(t.TempDir(), "crt"), KeyFile: filepath.Join(t.TempDir(), "key")}
	must(os.WriteFile(c.CertFile, old, 0o600))
	must(os.WriteFile(c.KeyFile, old, 0o600))
	var s WebServer
	get, err := s.certificate(c)
	must(err)
	for i, step := range []struct {
		file string
		text []byte
		want string
	}{
		{c.KeyFile, renewed, "old"},
		{c.CertFile, renewed[:len(renewed)-100], "old"}, // it ends within the CA's certificate
		{c.CertFile, renewed, "new"},
	} {
		must(os.WriteFile(step.file, step.text, 0o600))
		pair, err := get(nil)
		must(err)
		got := pair.Leaf.Subject.CommonName
		if got != step.want || (s.CredentialsErr() == nil) != (got == "new") {
			t.Errorf("step %d: certificate %s, %v; want %s", i, got, s.CredentialsErr(), step.want)
		}
	}
}
