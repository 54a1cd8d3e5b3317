package orchestrator

import (
	"context"
	"errors"
	"time"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/log"
)

// Recorder copies a cluster into a log, with its nodes and the addresses of its pods. It only reads there (ADR 137).
type Recorder interface {
	LoginProvider

	// Name returns the cluster's server and context, for people.
	Name() string
	// CNIProfile returns how the cluster's CNI reads policies (ADR 149). The error says what cannot be read of it.
	CNIProfile() (recorded.CNIProfile, error)
	// Use must be called before Record.
	Use(Host)
	// ClusterID returns a text that differs between clusters.
	ClusterID(ctx context.Context) (string, error)
	// Record appends changes until ctx ends.
	Record(ctx context.Context, c RecordConfig)
	// Seen returns a time up to which the log has all changes, or zero. The error says why that is not the present.
	Seen() (time.Time, error)
	// CheckObjects is as in [Orchestrator].
	CheckObjects(ctx context.Context) (string, error)
	// PodWarner returns the only way to write to the cluster, for a user who has asked for that.
	PodWarner() PodWarner
}

// Host has what a [Recorder] needs of the program around it.
type Host struct {
	// Note returns the text of the note at a revision; "" if the log has lost it.
	Note func(context.Context, log.Revision) string
	// Configure appends the settings for all policies, if they differ. The argument says that the CNI's CIDRs match nodes.
	// The result keeps them in force until ctx ends.
	Configure func(ctx context.Context, cidrsMatchNodes bool) (keep func())
}

// ErrForbidden is wrapped by an error of [Recorder.Seen] that waiting does not end.
var ErrForbidden = errors.New("rights are missing")

// RecordConfig is what [Recorder.Record] needs.
type RecordConfig struct {
	Log interface {
		log.Appender
		View() fsm.View
	}
	Cluster string
	// Seen is the last result of [Recorder.Seen] before a restart.
	Seen time.Time
}
