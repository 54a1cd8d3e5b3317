package recorder

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"

	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/kit/component"
	"github.com/varve-net/varve/internal/kit/node"
	"github.com/varve-net/varve/internal/kit/orchestrator"
	"github.com/varve-net/varve/internal/recorder/intake"
)

// Sources has the settings that only a recorder has.
type Sources struct {
	Source orchestrator.Recorder
	Hubble intake.Address
	// HubbleFiles have the output of `hubble observe -o jsonpb`.
	HubbleFiles []string
	// Assertions is the path for an [AssertionKeeper], or empty.
	Assertions string
}

// Check refuses settings with which a recorder cannot work.
func (r Sources) Check(c *node.Config) error {
	err := r.Hubble.Check()
	for _, path := range r.HubbleFiles {
		if info, failed := os.Stat(path); failed != nil || info.IsDir() {
			err = errors.Join(err, fmt.Errorf("hubble-file: %s is no file; write one with `hubble observe -o jsonpb`", path))
		}
	}
	if _, failed := os.Stat(r.Assertions); failed != nil && r.Assertions != "" {
		err = errors.Join(err, fmt.Errorf("assertions: %w; name a file or a folder with their manifests", failed))
	}
	if c.FlowStoreMaxBytes == 0 && (r.Hubble.Server != "" || len(r.HubbleFiles) > 0) {
		err = errors.Join(err, errors.New("flow-store-max-bytes: 0 records no flows; leave it out, or give no Hubble"))
	}
	if c.DropEvents != nil && r.Hubble.Server == "" {
		err = errors.Join(err, errors.New("hubble-drop-events: the recorder sees no drops; also give hubble"))
	}
	if id, failed := cluster.LoadIdentity(c.StateDir); failed == nil && id.Node != recorded.Node {
		err = errors.Join(err, fmt.Errorf("state-dir: %s belongs to the agent of node %s; give another one", c.StateDir, id.Node))
	}
	if err != nil {
		return fmt.Errorf("%w: %w", component.ErrConfig, err)
	}
	return nil
}

// TakeFlows opens the flow record, and adds the part that fills it. It closes written after the last flows are written.
func (r Sources) TakeFlows(n *node.Agent, follower *Follower, config flows.Config, written chan<- struct{}) (*flows.Store, error) {
	if n.FlowStoreMaxBytes == 0 {
		return nil, nil
	}
	relay := &intake.Relay{Address: r.Hubble, Log: n.Log, Cluster: n.Cluster, Logger: n.Logger}
	relay.MeshName = func() string {
		d, _ := follower.Source.CNIProfile() // the check reports it
		return d.Cluster
	}
	config.Lost, config.Blind = relay.Lost, relay.Blind
	store, err := flows.Open(config)
	if err != nil {
		return nil, err
	}
	n.Components.OnClose(store.Close)
	relay.Store = store
	var files atomic.Pointer[string]
	n.Components.Add(component.Func(func(ctx context.Context) error {
		defer close(written)
		if len(r.HubbleFiles) > 0 {
			follower.AwaitCurrent(ctx, true)
			reader := &intake.Files{Log: n.Log, Cluster: n.Cluster, Past: n.Past, Store: store, Marks: filepath.Join(n.StateDir, "flow-files")}
			reader.MeshName = relay.MeshName
			reports, err := reader.Read(ctx, r.HubbleFiles)
			if err != nil && ctx.Err() == nil {
				return err
			}
			files.Store(new(strings.Join(reports, ". ")))
			n.Logger.Info("the files of flows are read", "result", *files.Load())
		}
		last, stop := context.WithCancel(context.WithoutCancel(ctx))
		go func() {
			defer stop()
			if r.Hubble.Server != "" {
				relay.Run(ctx)
			}
			<-ctx.Done()
		}()
		store.Run(last)
		return nil
	}))
	n.Components.Add(component.If(r.Hubble.Server != "", component.Status("hubble", relay.Check)))
	n.Components.Add(component.If(len(r.HubbleFiles) > 0, component.Status("files", func(context.Context) (string, error) {
		if files.Load() == nil {
			return "", errors.New("the files of flows are not read yet")
		}
		return *files.Load(), nil
	})))
	return store, nil
}
