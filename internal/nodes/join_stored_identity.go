//go:build linux

package nodes

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/cluster/epoch"
	"github.com/varve-net/varve/cluster/member"
	"github.com/varve-net/varve/cluster/trust"
	"github.com/varve-net/varve/internal/kit/past"
)

func (s *Stored) readKeys() {
	if !s.has(member.CredentialsFile, member.AuthorityFile) {
		s.keys = epoch.KeysDir
	}
	certificate, key := filepath.Join(s.keys, member.CredentialsFile), filepath.Join(s.keys, member.AuthorityFile)
	var err error
	s.credentials, err = trust.Open(s.path(certificate))
	s.Certificate = err == nil
	if s.lost(certificate, err) {
		s.discard(certificate)
	}
	_, err = trust.Load(s.path(key))
	s.CAKey = err == nil
	if s.lost(key, err) {
		s.discard(key)
	}
}

// repairKeys lets a voter issue its own certificate.
func (s *Stored) repairKeys(ctx context.Context) {
	switch {
	case !s.Voter || s.Decided || s.Copy || s.busy:
	case s.CAKey && !s.Certificate && s.state(ctx).Revision() > 0:
		s.Certificate = true
		s.rebuild(member.CredentialsFile, func() error { return member.NewCluster(s.Path, s.ID.ServerID, hostOf(s.View, s.ID)) })
	case !s.CAKey && !s.Certificate && s.hasRun():
		self, ok := s.state(ctx).Node(s.ID.Node)
		s.HadCA = ok && self.PeerAddress != ""
	}
}

// readIdentity takes a lost identity from the log's record of the server that the certificate or Raft names.
func (s *Stored) readIdentity(ctx context.Context, n JoinConfig) {
	var err error
	s.ID, err = cluster.LoadIdentity(s.Path)
	s.Known = err == nil
	if s.Known {
		return
	}
	lost := s.lost(cluster.IdentityFile, err)
	a, err := past.OpenArchive(ctx, s.Path, n.Logger)
	if err != nil {
		return // findOlder sees a damaged history
	}
	defer a.History.Close()
	s.ID.Cluster = a.Cluster
	if s.Certificate {
		s.ID.ServerID = s.credentials.ID()
	} else if len(s.raft.Voters) == 1 {
		s.ID.ServerID = s.raft.Voters[0].ID
	}
	self, ok := s.state(ctx).NodeByServer(s.ID.ServerID)
	if !ok || !lost || wasMovedAside(s.Path, s.ID.ServerID) {
		s.ID = cluster.Identity{}
		return
	}
	s.ID.Node, s.Known = self.Name, true
	s.rebuild(cluster.IdentityFile, func() error { return cluster.WriteIdentity(s.Path, s.ID) })
}

// findOlder looks for signs that a machine without an identity was a node.
func (s *Stored) findOlder(hostPolicy bool) {
	joining := s.has(member.JoinSeedFile)
	switch {
	case s.hasRun(), s.has(cluster.IdentityFile, "log/history", "log/raft.db", "history"),
		!joining && s.has(member.CredentialsFile, member.VotersFile):
		s.Older = fmt.Sprintf("%s has files of a node, but no readable %s; for a new cluster, move that directory away",
			s.Path, cluster.IdentityFile)
	case hostPolicy && s.Misplaced == "":
		s.Older = "The kernel still enforces policies for this host; " +
			"is the disk of the state directory mounted? For a new cluster, stop the agent and run `varve cleanup`"
	}
	entries, _ := os.ReadDir(s.Path) // it may not exist yet
	for _, e := range entries {
		if s.has(filepath.Join(e.Name(), "log", "history")) && !strings.HasPrefix(e.Name(), asidePrefix) {
			s.Nested = s.path(e.Name())
		}
	}
}
