package member

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/cluster/port"
	"github.com/varve-net/varve/cluster/trust"
	"github.com/varve-net/varve/cluster/upgrade"
	"github.com/varve-net/varve/internal/x/timing"
)

// joinTimeout is how long joining may take. The cluster may have to elect a leader, and to wait for
// nameFreeAfter until the name is free.
const joinTimeout = time.Minute

// Joined has the cluster's answer for a new node, before it is written to the state directory.
type Joined struct {
	cluster.Identity
	// Kept says that the node keeps its place; see [JoinRequest.ServerID]. Diverged says that its log has events
	// then that the cluster lacks.
	Kept, Diverged bool
	credentials    []byte
	voters         []Peer
}

// Join asks a node of a cluster, "HOST" or "HOST:PORT", to let this machine in.
func Join(ctx context.Context, address string, a JoinRequest) (*Joined, error) {
	token, err := trust.ParseToken(a.Token)
	if err != nil {
		return nil, err
	}
	if _, _, err := net.SplitHostPort(address); err != nil {
		address = net.JoinHostPort(strings.Trim(address, "[]"), trust.Port)
	}
	key, err := joinKey(a, token)
	if err != nil {
		return nil, err
	}
	a.PublicKey = key.Public()
	ctx, cancel := context.WithTimeout(ctx, joinTimeout)
	defer cancel()
	err = checkVotersReachable(ctx, address, token, a)
	var answer *varvev1.JoinResponse
	if err == nil {
		answer, err = requestAdmission(ctx, address, token, a)
	}
	if refused, ok := errors.AsType[*connect.Error](err); ok {
		err = errors.New(refused.Message())
	}
	if err != nil {
		return nil, fmt.Errorf("join %s: %w", address, err)
	}
	bundle, err := key.Bundle(answer.Certificate, answer.Authority)
	if err != nil {
		return nil, err
	}
	id := cluster.Identity{Cluster: answer.Cluster, Node: a.Node, ServerID: trust.IDOfKey(a.PublicKey)}
	if answer.Kept {
		id.ServerID = a.ServerID
	}
	return &Joined{Identity: id, Kept: answer.Kept, Diverged: answer.Diverged, credentials: bundle, voters: PeersOf(answer.Peers)}, nil
}

// requestAdmission asks nodes until the leader has admitted the machine, or until it is refused.
func requestAdmission(ctx context.Context, address string, token trust.Token, a JoinRequest) (*varvev1.JoinResponse, error) {
	for {
		answer, err := sendJoin(ctx, address, token, a, false)
		if err != nil || len(answer.Certificate) > 0 {
			return answer, err
		}
		last := errors.New("the cluster has no leader at the moment; `varve cluster status` on one of its nodes says why")
		for _, p := range answer.Peers {
			answer, err := sendJoin(ctx, p.Address, token, a, false)
			if err == nil && len(answer.Certificate) > 0 || connect.IsWireError(err) {
				return answer, err
			}
			last = cmp.Or(err, last)
		}
		if !timing.Sleep(ctx, maxAskPause) {
			return nil, last
		}
	}
}

// reachTimeout is how long a voter may take to accept a connection.
const reachTimeout = 5 * time.Second

// checkVotersReachable returns an error if this machine cannot reach any voter at the address that the cluster's nodes
// use. The address for joining may be a different one. A node that reaches no voter would wait for the log
// for ever.
func checkVotersReachable(ctx context.Context, address string, token trust.Token, a JoinRequest) error {
	answer, err := sendJoin(ctx, address, token, a, true)
	if err != nil || len(answer.Certificate) > 0 || len(answer.Peers) == 0 {
		return err // with a certificate, an older version has already admitted this machine
	}
	ctx, cancel := context.WithTimeout(ctx, reachTimeout)
	defer cancel()
	tried := make(chan error, len(answer.Peers))
	for _, p := range answer.Peers {
		go func() {
			c, err := new(net.Dialer).DialContext(ctx, "tcp", p.Address)
			if err == nil {
				err = c.Close()
			}
			tried <- err
		}()
	}
	var errs []error
	for range answer.Peers {
		err := <-tried
		if err == nil {
			return nil
		}
		errs = append(errs, err)
	}
	return fmt.Errorf("this machine cannot reach the voters at the addresses that they advertise; make these addresses reachable, "+
		"or start their agents with a --cluster-address that all nodes can reach: %w", errors.Join(errs...))
}

// sendJoin sends one request to one node. If the machine gives no address, other nodes will use the address that
// this node sees. With voters, the request only asks for the voters.
func sendJoin(ctx context.Context, address string, token trust.Token, a JoinRequest, voters bool) (*varvev1.JoinResponse, error) {
	c, err := port.DialToJoin(ctx, address, token)
	if err != nil {
		return nil, unreachable(address, err)
	}
	defer c.Close()
	if id, _ := trust.IDOf(c.ConnectionState().PeerCertificates[0]); len(a.Servers) > 0 && !slices.Contains(a.Servers, id) {
		return nil, fmt.Errorf("the control plane does not know the node at %s (%s) as a voter, so that node does not get this machine's token", address, id)
	}
	if host, number, err := net.SplitHostPort(a.PeerAddress); err == nil && host == "" {
		here, _, _ := net.SplitHostPort(c.LocalAddr().String())
		a.PeerAddress = net.JoinHostPort(here, number)
	}
	r, err := varvev1connect.NewJoinServiceClient(port.Client(c), "https://join").Join(ctx, connect.NewRequest(&varvev1.JoinRequest{
		Token: a.Token, Node: a.Node, PublicKey: a.PublicKey, PeerAddress: a.PeerAddress, EndpointCidrs: a.Ranges,
		Version: a.Version, Zone: a.Zone, Worker: a.Worker, TimeUnixNs: time.Now().UnixNano(), Cluster: a.Cluster, AskVoters: voters, NodeToken: a.NodeToken,
		ServerId: a.ServerID, Revision: uint64(a.Revision), Chain: a.Chain[:], Vocabulary: upgrade.Vocabulary(),
	}))
	if err != nil {
		return nil, err
	}
	return r.Msg, token.CheckAuthority(r.Msg.Authority)
}

// Save writes the new node's files to the state directory. It writes the identity last, so if that exists,
// all files do.
func (j *Joined) Save(stateDir string) error {
	if err := os.MkdirAll(stateDir, 0o750); err != nil {
		return err
	}
	err := errors.Join(
		setVotes(stateDir, false),
		WriteVoters(filepath.Join(stateDir, VotersFile), j.voters),
		os.WriteFile(filepath.Join(stateDir, JoinedFile), nil, 0o640),
	)
	if err == nil { // a voter of an older epoch must never have these
		err = trust.Save(filepath.Join(stateDir, CredentialsFile), j.credentials)
	}
	if err != nil {
		return err
	}
	if err := cluster.WriteIdentity(stateDir, j.Identity); err != nil {
		return err
	}
	return removeFiles(stateDir, JoinSeedFile)
}

// unreachable adds advice for the user to a connection error.
func unreachable(address string, err error) error {
	timeout, ok := errors.AsType[net.Error](err)
	switch {
	case errors.Is(err, syscall.ECONNREFUSED):
		return fmt.Errorf("no agent listens at %s; does it run, and with this --cluster-address? (%w)", address, err)
	case errors.Is(err, syscall.EHOSTUNREACH), errors.Is(err, syscall.ENETUNREACH), ok && timeout.Timeout():
		return fmt.Errorf("%s does not answer; is that the node's address, and is the port open in every firewall? (%w)", address, err)
	}
	return err
}
