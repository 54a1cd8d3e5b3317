package agent

import (
	"cmp"
	"context"
	"iter"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/varve-net/varve/cluster/member"
	"github.com/varve-net/varve/cluster/port"
	"github.com/varve-net/varve/cluster/stream"
	"github.com/varve-net/varve/internal/kit/component"
	"github.com/varve-net/varve/internal/kit/node"
	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/internal/nodes"
	"github.com/varve-net/varve/internal/reconcile"
	"github.com/varve-net/varve/internal/retention"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/raftlog"
)

// closeTimeout is how long closing the log may take.
const closeTimeout = 10 * time.Second

// smallState is up to how many rows a worker prepares for questions about the time before it joined. They take some 40 MiB.
const smallState = 65536

// replica is a node's copy of the log.
type replica struct {
	log          *raftlog.Log
	source       *stream.Source // where the log comes from; nil if this node votes
	clock        member.Clock
	vocabularies *member.Vocabularies
	past         *past.Past
	keeper       *retention.Keeper
	historyLimit int64         // bytes; 0: none
	replayed     time.Duration // how long it took until the log was replayed
}

// openLog replays the log. A voter does not vote yet.
func (m machine) openLog(ctx context.Context, network *network) (_ *replica, err error) {
	r := new(replica)
	r.vocabularies, err = member.OpenVocabularies(m.StateDir, m.id.ServerID, m.Version, &network.latest)
	if err != nil { // the agent must start with a full disk, too
		m.Logger.Warn("during the next upgrade, this node may refuse events until the others have reported to it", "error", err)
	}
	m.met.NotReady("the log is being read")
	if r.historyLimit, err = retention.HistoryLimit(&m.Config); err != nil {
		return nil, err
	}
	if r.log, r.source, err = m.replicate(ctx, network, raftlog.Config{
		Dir: filepath.Join(m.StateDir, "log"), Cluster: m.Cluster, Raft: m.Timers.RaftConfig(m.id),
		Logger: m.Logger, SnapshotThreshold: m.SnapshotThreshold, SegmentBytes: retention.SegmentSize(r.historyLimit), Observe: m.met.ObserveCommit,
		Latest: &network.latest, Clock: r.clock.Now, ClockAhead: r.clock.Ahead, Admit: r.vocabularies.Admit,
		Forward: member.NewForwarder(network.peers, m.Cluster, m.Node).Forward, TrailingLogs: m.TrailingLogs,
		Newest: network.peers.Newest, Sources: m.otherVoters(network), KeepHistory: r.historyLimit == 0 && m.HistoryMaxAge == 0,
	}); err != nil {
		return nil, err
	}
	m.parts.Add(openedLog{r.log})
	r.replayed = time.Since(m.began)
	m.Logger.Info("log replayed", "revision", r.log.View().Revision(), "took", r.replayed)
	m.met.Bootstrapped(phaseRestore, r.replayed)

	if r.historyLimit, err = retention.KeepOldHistory(&m.Config, r.log.History(), r.historyLimit); err != nil {
		return nil, err
	}
	r.past = past.New(past.Config{
		Log: r.log, Cluster: m.Cluster, Checkpoints: r.log.History(), Logger: m.Logger, MaxRows: reconcile.MaxRows(node.MapSizes(&m.Config)),
	})
	keep := retention.KeeperConfig{
		Log: r.log, Past: r.past, Events: log.Revision(m.CheckpointEvents), MaxAge: m.HistoryMaxAge, MaxBytes: r.historyLimit, Logger: m.Logger,
	}
	if r.source != nil {
		keep.MostRows = smallState
	}
	r.keeper = retention.NewKeeper(keep)
	m.parts.Add(component.Task(r.keeper.Run, component.Check{Name: "retention", Run: func(ctx context.Context) (string, error) {
		o, err := r.keeper.Forecast(ctx)
		return o.String(), err
	}}))
	return r, nil
}

// otherVoters is for [raftlog.Config].
func (m machine) otherVoters(network *network) iter.Seq[raftlog.Source] {
	return func(yield func(raftlog.Source) bool) {
		for _, dial := range network.peers.LogDialers() {
			source := stream.NewSource(stream.Config{Dial: dial, Logger: m.Logger})
			more := yield(source)
			if source.Close(); !more {
				return
			}
		}
	}
}

// replicate opens the log, with Raft or as a follower of the voters. Only a follower has a source.
func (m machine) replicate(ctx context.Context, network *network, c raftlog.Config) (l *raftlog.Log, source *stream.Source, err error) {
	if !m.votes {
		source = stream.NewSource(stream.Config{Dial: network.peers.DialLog, Own: &network.latest, Logger: m.Logger})
		m.parts.OnClose(func() error { source.Close(); return nil })
		if m.decision.Step == nodes.Fetch {
			defer m.answerMeanwhile(ctx, m.decision.Reason)()
		}
		l, err = raftlog.Follow(ctx, c, source)
		return l, source, err
	}
	var opened atomic.Pointer[raftlog.Log]
	allow := func(id string) error { return cmp.Or(network.peers.AllowVoter(id), m.allowRaft(opened.Load(), id)) }
	if network.port != nil {
		t := raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
			Stream:  network.port.Raft(port.RaftAddress(m.id.ServerID, network.finderOf(m).PeerAddress()), allow),
			MaxPool: 3, MaxRPCsInFlight: 1, Timeout: raftTimeout, Logger: raftlog.Logger(m.Logger),
		})
		m.parts.OnClose(t.Close)
		c.Transport = t
	}
	c.Abstain = true // until checkPast
	c.Join = !member.Alone(m.StateDir, m.id.ServerID)
	l, err = raftlog.Open(ctx, c)
	opened.Store(l)
	return l, nil, err
}

// openedLog is the part that ends the agent if the log fails.
type openedLog struct{ log *raftlog.Log }

func (l openedLog) Run(ctx context.Context) error {
	select {
	case <-ctx.Done():
		return nil
	case <-l.log.Done():
		return l.log.Err()
	}
}

func (l openedLog) Close() error {
	stop, cancel := context.WithTimeout(context.Background(), closeTimeout)
	defer cancel()
	return l.log.Close(stop)
}

// raftTimeout is the time limit for a message between voters. Snapshots get more time, depending on their
// size.
const raftTimeout = 10 * time.Second

// holdHistory is for [node.Agent].
func (r *replica) holdHistory(copied func() log.Revision) {
	earlier := r.keeper.Archived
	r.keeper.Archived = copied
	if earlier != nil {
		r.keeper.Archived = func() log.Revision { return min(earlier(), copied()) }
	}
}
