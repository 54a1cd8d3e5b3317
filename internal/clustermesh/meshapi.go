package clustermesh

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"connectrpc.com/connect"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/cluster/mesh"
	"github.com/varve-net/varve/cluster/port"
	"github.com/varve-net/varve/cluster/trust"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/api/access"
	"github.com/varve-net/varve/internal/kit/api/apierr"
	"github.com/varve-net/varve/internal/kit/api/changes"
	"github.com/varve-net/varve/internal/kit/api/convert"
	"github.com/varve-net/varve/internal/kit/api/membership"
	"github.com/varve-net/varve/internal/kit/api/middleware"
	"github.com/varve-net/varve/internal/kit/api/states"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// The code in meshapi*.go implements the services that connect clusters: ClusterMeshService, MeetService and ExportService.

// MeshService implements ClusterMeshService for users, and MeetService for another cluster that has only a token.
type MeshService struct {
	Cluster    string
	Node       string
	TunnelPort int
	Log        states.Source
	Authority  *trust.Authority              // nil: this node does not vote
	Members    *membership.Node              // nil for an archive
	Reach      func() []*varvev1.ReachedNode // nil: there are no probes
	Access     access.Authenticator
	States     *states.Reader
	Writer     *changes.Writer
	Guard      *middleware.Linearizer
	Issuer     *membership.CredentialIssuer
}

var _ varvev1connect.ClusterMeshServiceHandler = (*MeshService)(nil)

// Invite implements ClusterMeshService.
func (s *MeshService) Invite(ctx context.Context, req *connect.Request[varvev1.InviteClusterRequest]) (*connect.Response[varvev1.InviteClusterResponse], error) {
	if err := s.Issuer.Check("let others in"); err != nil {
		return nil, err
	}
	switch {
	case s.Members.OwnAddress(s.Log.View()) == "":
		return nil, apierr.FailedPrecondition("no other machine can reach this node: its agent runs with --cluster-address off, or the port is taken; see its log")
	case req.Msg.LifetimeNs < 0:
		return nil, apierr.Invalid("lifetime: is negative")
	}
	ca := s.Authority.Certificate()
	token, expires := s.Authority.NewToken(), time.Now().Add(cmp.Or(time.Duration(req.Msg.LifetimeNs), time.Hour))
	_, err := s.Writer.Append(ctx, &eventpb.Event{Payload: &eventpb.Event_CredentialIssued{CredentialIssued: &eventpb.CredentialIssued{
		Id: token.ID, Kind: eventpb.CredentialKind_TOKEN, Role: eventpb.Role_ROLE_FOLLOWER, Cluster: true, Name: req.Msg.Name,
		SecretHash: token.SecretHash(), ExpiresUnixNs: expires.UnixNano(),
	}}})
	if err == nil {
		err = s.Issuer.Confirm(ctx, membership.Tokens, token.ID, ca)
	}
	if err != nil {
		return nil, err
	}
	return connect.NewResponse(&varvev1.InviteClusterResponse{Token: token.Line(), Id: token.ID, Address: s.Members.OwnAddress(s.Log.View()), ExpiresUnixNs: expires.UnixNano()}), nil
}

// Connect first records the other cluster here, and then calls it. So if names or addresses collide, the
// other cluster is not changed.
func (s *MeshService) Connect(ctx context.Context, req *connect.Request[varvev1.ConnectClusterRequest]) (*connect.Response[varvev1.ConnectClusterResponse], error) {
	if s.Authority == nil {
		return nil, s.Access.NeedVoterError("this node does not vote, and cannot let others in")
	}
	if err := s.Guard.ConfirmView(ctx); err != nil {
		return nil, err
	}
	if req.Msg.Facts != nil {
		return s.connectKnown(ctx, cmp.Or(req.Msg.Name, req.Msg.Facts.Name), req.Msg.Facts)
	}
	token, err := trust.ParseToken(req.Msg.Token)
	if err != nil {
		return nil, connect.NewError(connect.CodeInvalidArgument, err)
	}
	address, err := api.HostPort(req.Msg.Address)
	if err != nil {
		return nil, connect.NewError(connect.CodeInvalidArgument, err)
	}
	own := s.describeCluster()
	if len(req.Msg.OwnAddresses) > 0 {
		own.Addresses = req.Msg.OwnAddresses
	}
	ask := &varvev1.MeetRequest{Token: req.Msg.Token, Facts: own, OnlyAsk: true, TimeUnixNs: time.Now().UnixNano()}
	met, err := meet(ctx, address, token, ask)
	if err != nil {
		return nil, err
	}
	other := met.Facts
	name := cmp.Or(req.Msg.Name, other.Name)
	if name == s.Cluster {
		return nil, apierr.FailedPrecondition("the other cluster is also called %q; choose another name for it here: --as NAME", name)
	}
	if err := checkRanges(s.Log.View(), other.Ranges); err != nil {
		return nil, err
	}
	if !slices.Contains(other.Addresses, address) {
		other.Addresses = append([]string{address}, other.Addresses...)
	}
	_, known := s.Log.View().RemoteCluster(name)
	revision, err := s.connectCluster(ctx, access.ActorFrom(ctx), name, other, "")
	if err != nil {
		return nil, err
	}
	ask.OnlyAsk = false
	if _, err := meet(ctx, address, token, ask); err != nil {
		if !known {
			_, undo := s.Writer.Append(context.WithoutCancel(ctx), &eventpb.Event{Payload: &eventpb.Event_ClusterDisconnected{ClusterDisconnected: &eventpb.ClusterDisconnected{Name: name}}})
			err = errors.Join(err, undo)
		}
		return nil, err
	}
	return connect.NewResponse(&varvev1.ConnectClusterResponse{Name: name, Called: met.Called, Revision: uint64(revision)}), nil
}

// connectCluster records another cluster. If it is connected already, the limits on what it may see stay. If tokenID
// is not "", that token is used up in the same step.
func (s *MeshService) connectCluster(ctx context.Context, by access.Actor, name string, d *varvev1.ClusterDescription, tokenID string) (log.Revision, error) {
	revision, err := s.changeCluster(ctx, by, name, func(old *fsm.Cluster) ([]*eventpb.Event, error) {
		next := &eventpb.ClusterConnected{Name: name, OwnName: d.GetName(), Authority: d.GetAuthority(), Addresses: d.GetAddresses(), Ranges: d.GetRanges()}
		if old != nil {
			next.Namespaces = old.Namespaces
			if trust.Includes(old.Authority, next.Authority) { // it rotates its CA
				next.Authority = old.Authority
			}
		}
		group := []*eventpb.Event{{Payload: &eventpb.Event_ClusterConnected{ClusterConnected: next}}}
		if tokenID != "" {
			group = append(group, &eventpb.Event{Payload: &eventpb.Event_CredentialRevoked{CredentialRevoked: &eventpb.CredentialRevoked{Id: tokenID}}})
		}
		return group, nil
	})
	return revision, withRemedy(err)
}

// changeCluster appends a group of events whose first one replaces the row of another cluster. change makes the
// group from the current row, which is nil if there is none. If the row changes meanwhile, change is called again.
// So a change never reverts another one, such as a disconnect.
func (s *MeshService) changeCluster(ctx context.Context, by access.Actor, name string, change func(old *fsm.Cluster) ([]*eventpb.Event, error)) (log.Revision, error) {
	for {
		view := s.Log.View()
		old, _ := view.RemoteCluster(name)
		group, err := change(old)
		if err != nil {
			return 0, err
		}
		if stream, err := log.StreamOf(group[0]); err == nil { // otherwise AppendAs returns the error
			group[0].ExpectedRevision = new(uint64(view.StreamRevision(stream)))
		}
		results, err := s.Writer.AppendAs(ctx, by, group...)
		if err == nil {
			return results[0].Revision, nil
		}
		if connect.CodeOf(err) != connect.CodeAborted || s.Members.Await(ctx, view.Revision()+1) != nil {
			return 0, err
		}
	}
}

// connectKnown connects a cluster whose certificate authority the admin has provided, without calling that
// cluster.
func (s *MeshService) connectKnown(ctx context.Context, name string, described *varvev1.ClusterDescription) (*connect.Response[varvev1.ConnectClusterResponse], error) {
	revision, err := s.connectCluster(ctx, access.ActorFrom(ctx), name, described, "")
	if err != nil {
		return nil, err
	}
	return connect.NewResponse(&varvev1.ConnectClusterResponse{Name: name, Revision: uint64(revision)}), nil
}

// Describe implements ClusterMeshService.
func (s *MeshService) Describe(context.Context, *connect.Request[varvev1.DescribeClusterRequest]) (*connect.Response[varvev1.ClusterDescription], error) {
	return connect.NewResponse(s.describeCluster()), nil
}

// withRemedy adds advice to the error that two clusters use the same addresses.
func withRemedy(err error) error {
	if r, ok := errors.AsType[changes.RejectedError](err); !ok || r.Rejection != log.RejectionClusterOverlap {
		return err
	}
	return apierr.FailedPrecondition("%s: give one of the clusters other ranges (docs/networking/clustermesh.md, \"Addresses\")", apierr.Message(err))
}

// meet calls another cluster with a token.
func meet(ctx context.Context, address string, token trust.Token, ask *varvev1.MeetRequest) (*varvev1.MeetResponse, error) {
	c, err := port.DialToJoin(ctx, address, token)
	if err != nil {
		return nil, connect.NewError(connect.CodeUnavailable, fmt.Errorf("the other cluster cannot be reached: %w", err))
	}
	defer c.Close()
	r, err := varvev1connect.NewMeetServiceClient(port.Client(c), "https://meet", connect.WithReadMaxBytes(middleware.MaxJoinBytes)).Meet(ctx, connect.NewRequest(ask))
	if refused, ok := errors.AsType[*connect.Error](err); ok {
		return nil, connect.NewError(refused.Code(), fmt.Errorf("the other cluster refused: %s", refused.Message()))
	}
	if err != nil {
		return nil, err
	}
	return r.Msg, token.CheckAuthority(r.Msg.GetFacts().GetAuthority())
}

// privateRanges are the private address ranges. A cluster that connects with a token may use only these.
var privateRanges = []netip.Prefix{
	netip.MustParsePrefix("10.0.0.0/8"), netip.MustParsePrefix("172.16.0.0/12"), netip.MustParsePrefix("192.168.0.0/16"), netip.MustParsePrefix("100.64.0.0/10"),
	netip.MustParsePrefix("fc00::/7"),
}

// checkRanges checks the address ranges of a cluster that connects with a token, because no admin has looked at them.
// Packets to these ranges will be sent to that cluster, so they must not contain public addresses, or the address of
// this cluster's API server.
func checkRanges(view fsm.View, ranges []string) error {
	const remedy = "if these ranges are correct, connect both clusters by files: see `varve clustermesh describe --help`"
	refuse := func(format string, args ...any) error {
		return apierr.FailedPrecondition(format+"; "+remedy, args...)
	}
	for _, text := range ranges {
		r, err := netip.ParsePrefix(text)
		if err != nil {
			continue // the log refuses an invalid range with an error
		}
		if !slices.ContainsFunc(privateRanges, func(p netip.Prefix) bool { return p.Overlaps(r) && p.Bits() <= r.Bits() }) {
			return refuse("range %s of the other cluster has public addresses", r)
		}
		for l, b := range view.BackendsOf(fsm.ServiceRef{Namespace: "default", Name: "kubernetes"}) {
			if l.Cluster() == "" && r.Contains(b.Addr) {
				return refuse("range %s of the other cluster has the address %s of this one's API server", r, b.Addr)
			}
		}
	}
	return nil
}

// maxOwnAddresses is how many addresses of its nodes a cluster tells others.
const maxOwnAddresses = 16

// describeCluster returns the description of this cluster for others.
func (s *MeshService) describeCluster() *varvev1.ClusterDescription {
	view := s.Log.View()
	_, authority := s.Members.Authorities()
	out := &varvev1.ClusterDescription{Name: s.Cluster, Authority: authority}
	var ranges []netip.Prefix
	for n := range view.Nodes() {
		if n.Left {
			continue
		}
		ranges = append(ranges, n.EndpointCIDRs...)
		if !n.Worker && n.PeerAddress != "" && len(out.Addresses) < maxOwnAddresses {
			out.Addresses = append(out.Addresses, n.PeerAddress)
		}
	}
	for _, p := range []fsm.Pool{view.Settings().IPv4Pool, view.Settings().IPv6Pool} {
		if slices.ContainsFunc(ranges, p.CIDR.Overlaps) {
			ranges = append(ranges, p.CIDR)
		}
	}
	slices.SortFunc(ranges, netip.Prefix.Compare)
	var last netip.Prefix
	for _, r := range ranges {
		if !last.IsValid() || !last.Overlaps(r) {
			out.Ranges, last = append(out.Ranges, r.String()), r
		}
	}
	return out
}

// Disconnect implements ClusterMeshService.
func (s *MeshService) Disconnect(ctx context.Context, req *connect.Request[varvev1.DisconnectClusterRequest]) (*connect.Response[varvev1.DisconnectClusterResponse], error) {
	if _, ok := s.Log.View().RemoteCluster(req.Msg.Name); !ok {
		return nil, s.notConnected(req.Msg.Name)
	}
	r, err := s.Writer.Append(ctx, &eventpb.Event{Payload: &eventpb.Event_ClusterDisconnected{ClusterDisconnected: &eventpb.ClusterDisconnected{Name: req.Msg.Name}}})
	if err != nil {
		return nil, err
	}
	return connect.NewResponse(&varvev1.DisconnectClusterResponse{Revision: uint64(r.Revision)}), nil
}

func (s *MeshService) notConnected(name string) error {
	return apierr.NotFound("cluster %q is not connected; `varve clustermesh status` shows the connected ones%s", name, apierr.ClusterHint(s.Log.View(), name))
}

// Export implements ClusterMeshService.
func (s *MeshService) Export(ctx context.Context, req *connect.Request[varvev1.ExportToClusterRequest]) (*connect.Response[varvev1.ExportToClusterResponse], error) {
	revision, err := s.changeCluster(ctx, access.ActorFrom(ctx), req.Msg.Name, func(old *fsm.Cluster) ([]*eventpb.Event, error) {
		if old == nil {
			return nil, s.notConnected(req.Msg.Name)
		}
		next := old.PB()
		next.Namespaces = slices.Compact(slices.Sorted(slices.Values(req.Msg.Namespaces)))
		return []*eventpb.Event{{Payload: &eventpb.Event_ClusterConnected{ClusterConnected: next}}}, nil
	})
	if err != nil {
		return nil, err
	}
	return connect.NewResponse(&varvev1.ExportToClusterResponse{Revision: uint64(revision)}), nil
}

// stateConnected is the state of another cluster in the past. The log records only when it was silent for long.
const stateConnected = "connected"

// Status implements ClusterMeshService.
func (s *MeshService) Status(ctx context.Context, req *connect.Request[varvev1.ClusterMeshStatusRequest]) (*connect.Response[varvev1.ClusterMeshStatusResponse], error) {
	then, err := s.States.At(ctx, req.Msg.At)
	if err != nil {
		return nil, err
	}
	view, m := then.View, s.Members
	out := &varvev1.ClusterMeshStatusResponse{Cluster: s.Cluster, Partial: true, At: then.At}
	if then.IsCurrent() {
		leader, leads := m.Leader()
		if out.Partial = !leads; !leads && leader != "" && leader != m.Self {
			wait, cancel := context.WithTimeout(ctx, membership.LeaderTimeout)
			defer cancel()
			if r, err := m.Peers.Mesh(leader).Status(wait, connect.NewRequest(req.Msg)); err == nil && !r.Msg.Partial {
				return connect.NewResponse(r.Msg), nil
			}
		}
	}
	byName := map[string]*varvev1.OtherCluster{}
	for x := range view.RemoteClusters() {
		c := &varvev1.OtherCluster{Name: x.Name, OwnName: x.OwnName, State: mesh.StateConnecting, Revision: uint64(x.RemoteRevision), Addresses: x.Addresses, Namespaces: x.Namespaces, Ranges: x.PB().Ranges}
		if !then.IsCurrent() {
			c.State = stateConnected
		} else if m.Mesh != nil {
			if now, ok := m.Mesh.Status(x.Name); ok {
				c.State, c.HeardUnixNs, c.Revision, c.Problems = now.State, now.Heard.UnixNano(), max(c.Revision, uint64(now.Revision)), convert.Problems(now.Problems)
				c.LagNs = int64(now.Lag)
			}
		}
		if x.Silent {
			c.State = mesh.StateSilent
		}
		byName[x.Name] = c
		out.Clusters = append(out.Clusters, c)
	}
	count := func(cluster string, add func(*varvev1.OtherCluster)) {
		if c := byName[cluster]; c != nil {
			add(c)
		}
	}
	for n := range view.AllNodes() {
		count(n.Cluster(), func(c *varvev1.OtherCluster) { c.Nodes++ })
	}
	for e := range view.AllEndpoints() {
		count(e.Cluster(), func(c *varvev1.OtherCluster) { c.Endpoints++ })
	}
	for x := range view.Services() {
		seen := map[string]bool{}
		for l := range view.BackendListsOf(x.Ref) {
			if of := l.Cluster(); !seen[of] {
				seen[of] = true
				count(of, func(c *varvev1.OtherCluster) { c.Services++ })
			}
		}
	}
	for _, c := range out.Clusters {
		if nodes := s.unreached(c.Name); len(nodes) > 0 && c.State == mesh.StateWell {
			c.Problems = append(c.Problems, fmt.Sprintf("containers there may be unreachable: no answer through the tunnel from node %s; check that no firewall between the nodes of both clusters blocks UDP port %d",
				strings.Join(nodes, ", "), s.TunnelPort))
		}
	}
	return connect.NewResponse(out), nil
}

// unreached returns the nodes of another cluster that do not answer this node's probes.
func (s *MeshService) unreached(cluster string) (nodes []string) {
	if s.Reach == nil {
		return nil
	}
	for _, n := range s.Reach() {
		if name, ok := strings.CutPrefix(n.Node, cluster+"/"); ok && n.Host.Sent > 1 && !n.Host.Reached {
			nodes = append(nodes, name)
		}
	}
	return nodes
}
