package cli

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"connectrpc.com/connect"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/epoch"
	"github.com/varve-net/varve/internal/timing"
)

const (
	// followCompare is how often `varve log follow` looks whether another server is ahead.
	followCompare = 10 * time.Second
	// followAnswer is how long it waits for the status of a server. The checks of a sick node take 6 s.
	followAnswer = 10 * time.Second
)

// logServer is a node from which `varve log follow` can get the log.
type logServer struct {
	client *api.Client
	status *varvev1.StatusResponse // its last answer
}

// dialServers returns a client for each of the servers, which are separated by commas. The caller must close them.
func (a *app) dialServers() (all []*api.Client, _ error) {
	if a.archive == "" {
		addresses, credentials, err := a.target()
		if err == nil && credentials != nil && strings.Contains(addresses, ",") {
			for address := range strings.SplitSeq(addresses, ",") {
				c, err := api.New(strings.TrimSpace(address), api.WithoutSession(), api.WithCredentials(credentials))
				if err != nil {
					return all, usagef("--server: %w", err)
				}
				all = append(all, c)
			}
			return all, nil
		}
	}
	c, err := a.dial()
	if err != nil {
		return nil, err
	}
	a.client = nil
	return []*api.Client{c}, nil
}

// newestServer returns the first server with the newest epoch and revision. Its client is nil if none answers.
// silent has the errors of those that do not.
func newestServer(ctx context.Context, all []*api.Client) (newest logServer, silent error) {
	ctx, cancel := context.WithTimeout(ctx, followAnswer)
	defer cancel()
	answers, errs := make([]logServer, len(all)), make([]error, len(all))
	var asking sync.WaitGroup
	for i, c := range all {
		asking.Go(func() {
			var r *connect.Response[varvev1.StatusResponse]
			if r, errs[i] = c.Agent.Status(ctx, connect.NewRequest(&varvev1.StatusRequest{})); errs[i] == nil {
				answers[i] = logServer{c, r.Msg}
			}
		})
	}
	asking.Wait()
	for _, s := range answers {
		position := func(s logServer) []uint64 { return []uint64{s.status.Epoch, s.status.Revision} }
		if s.client != nil && (newest.client == nil || slices.Compare(position(s), position(newest)) > 0) {
			newest = s
		}
	}
	return newest, errors.Join(errs...)
}

// choose returns the server to follow. It is never one of an older epoch than the copy has seen.
func (l *logCopy) choose(ctx context.Context, all []*api.Client) (logServer, error) {
	s, silent := newestServer(ctx, all)
	if s.client == nil {
		return s, silent
	}
	seen, err := epoch.Load(l.dir)
	if err == nil && s.status.Epoch > seen.Epoch {
		err = epoch.File{Epoch: s.status.Epoch}.Save(l.dir)
	}
	if err != nil {
		return s, err
	}
	view := l.state.View()
	if newest := max(seen.Epoch, view.Recovery().Epoch); s.status.Epoch < newest {
		err = fmt.Errorf("node %s is in epoch %d, and the cluster has gone on to epoch %d; follow another node", s.status.Node, s.status.Epoch, newest)
		if silent == nil {
			err = connect.NewError(connect.CodeFailedPrecondition, err)
		}
	} else if silent != nil && s.status.Epoch == view.Recovery().Epoch && s.status.Revision < uint64(view.Revision()) {
		err = fmt.Errorf("node %s is behind the copy, and others do not answer", s.status.Node)
	}
	return s, err
}

// errOtherServer ends the stream from a server that is cut off from its cluster.
var errOtherServer = errors.New("another node has newer records")

// followWhileNewest follows a server until it fails, or another one has records that it does not send.
func (l *logCopy) followWhileNewest(ctx context.Context, s logServer, all []*api.Client) error {
	ctx, cancel := context.WithCancelCause(ctx)
	var comparing sync.WaitGroup
	defer comparing.Wait()
	defer cancel(nil)
	if len(all) > 1 {
		comparing.Go(func() {
			for due := uint64(0); timing.Sleep(ctx, followCompare); {
				before, _ := l.history.Last()
				other, _ := newestServer(ctx, all)
				if other.client != nil && other.client != s.client && (other.status.Epoch > s.status.Epoch || uint64(before) < due) {
					cancel(errOtherServer)
				}
				due = other.status.GetRevision()
			}
		})
	}
	err := l.follow(ctx, s.client)
	if errors.Is(context.Cause(ctx), errOtherServer) && (errors.Is(err, context.Canceled) || connect.CodeOf(err) == connect.CodeCanceled) {
		return errOtherServer
	}
	return err
}
