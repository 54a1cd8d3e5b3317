package testcluster

import (
	"path/filepath"
	"time"

	"github.com/varve-net/varve/cluster/trust"
)

// Credentials is the file with the machine's certificate and key.
func (m *Machine) Credentials() string { return filepath.Join(m.State(), "node.pem") }

// ExpireCertificate gives the machine, whose agent does not run, a certificate that has expired, of
// the authority that a voter has.
func (m *Machine) ExpireCertificate(voter *Machine) error {
	old, err := trust.Open(m.Credentials())
	if err != nil {
		return err
	}
	id, err := trust.IDOf(old.Certificate())
	if err != nil {
		return err
	}
	a, err := trust.Load(filepath.Join(voter.State(), "authority.pem"))
	if err != nil {
		return err
	}
	key, err := trust.NewKey()
	if err != nil {
		return err
	}
	certificate, err := a.Issue(key.Public(), id, []string{m.Addr.String()}, -time.Minute)
	if err != nil {
		return err
	}
	bundle, err := key.Bundle(certificate, a.Certificate())
	if err != nil {
		return err
	}
	return trust.Save(m.Credentials(), bundle)
}
