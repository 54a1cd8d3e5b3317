package main

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sync/errgroup"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
)

// Metrics of the section watch.
const (
	watchMedian  = "from the append to the subscriber, p50, ms"
	watchTail    = "from the append to the subscriber, p99, ms"
	watchCatchUp = "catching up, events/s"
	watchColumn  = "1 subscriber"
)

// watchWriters is how many clients write the backlog at the same time.
const watchWriters = 256

// watcher calls seen for each event of the benchmark, from the first one on, until ctx ends.
type watcher func(ctx context.Context, socket string, seen func()) error

// watched is a server that has a watcher.
type watched struct {
	name, socket string
	watch        watcher
}

func watchVarve(ctx context.Context, socket string, seen func()) error {
	c, err := api.New(socket)
	if err != nil {
		return err
	}
	defer c.Close()
	failed := func(err error) error { return err }
	return api.Follow(ctx, []*api.Client{c}, api.FollowOptions{OnRetry: failed}, func(r *varvev1.Record) error {
		if r.Event.GetNamespaceSet() != nil {
			seen()
		}
		return nil
	})
}

func watchEtcd(ctx context.Context, socket string, seen func()) (err error) {
	c, err := dialEtcd(socket)
	if err != nil {
		return err
	}
	defer func() { _ = c.Close() }()
	for r := range c.Watch(ctx, "bench-", clientv3.WithPrefix(), clientv3.WithRev(1)) {
		if err := r.Err(); err != nil {
			return err
		}
		for range r.Events {
			seen()
		}
	}
	return errors.Join(errors.New("the watch has ended"), ctx.Err())
}

// runWatch measures api.Follow beside etcd's watch, in alternating order.
func runWatch(ctx context.Context, p *plan, out sink) error {
	dir := filepath.Join(p.dir, "watch")
	for round, out := range p.eachRound(out) {
		if err := errors.Join(p.watchRound(ctx, out, dir, round), os.RemoveAll(dir)); err != nil {
			return err
		}
	}
	return nil
}

func (p *plan) watchRound(ctx context.Context, out sink, dir string, round int) error {
	a, err := p.startAgent(ctx, subdir(dir, "v"), "")
	if err != nil {
		return err
	}
	defer a.kill()
	socket := filepath.Join(dir, "e.sock")
	s, err := startSelf(ctx, "etcd-server", "-dir", subdir(dir, "e"), "-socket", socket)
	if err != nil {
		return err
	}
	defer s.kill()
	both := []watched{{"varve", a.socket, watchVarve}, {"etcd", socket, watchEtcd}}
	for i := range both {
		if err := both[(i+round)%len(both)].measure(ctx, out, p.size(500, 20), p.size(50_000, 2*watchWriters)); err != nil {
			return err
		}
	}
	return nil
}

// measure times some appends, one after the other. Then it writes a backlog, and times a new subscriber.
func (w watched) measure(ctx context.Context, out sink, appends, backlog int) (err error) {
	write, closeWriter, err := targets[w.name](ctx, w.socket, 1)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, closeWriter()) }()

	delays, err := w.delays(ctx, write, appends)
	if err != nil {
		return err
	}
	out.add(watchMedian, watchColumn, w.name, quantile(delays, 0.50))
	out.add(watchTail, watchColumn, w.name, quantile(delays, 0.99))

	var writers errgroup.Group
	each := backlog / watchWriters
	for client := range watchWriters {
		writers.Go(func() (err error) {
			for n := 0; n < each && err == nil; n++ {
				err = write(ctx, client, appends+n)
			}
			return err
		})
	}
	if err := writers.Wait(); err != nil {
		return err
	}
	ctx, done := context.WithCancel(ctx)
	defer done()
	all, got, began := appends+each*watchWriters, 0, time.Now()
	var took time.Duration
	err = w.watch(ctx, w.socket, func() {
		got++
		if got == all {
			took = time.Since(began)
			done()
		}
	})
	if took == 0 {
		return err
	}
	out.add(watchCatchUp, watchColumn, w.name, float64(all)/took.Seconds())
	return nil
}

// delays returns the times in ms from the beginning of each append until the subscriber has its event. The first
// append only waits for the subscription.
func (w watched) delays(ctx context.Context, write writer, appends int) (delays []float64, err error) {
	ctx, done := context.WithCancel(ctx)
	arrived, ended := make(chan time.Time, appends), make(chan struct{})
	var failed error
	go func() {
		defer close(ended)
		failed = w.watch(ctx, w.socket, func() { arrived <- time.Now() })
	}()
	defer func() { done(); <-ended }()
	for n := range appends {
		began := time.Now()
		if err := write(ctx, 0, n); err != nil {
			return nil, err
		}
		select {
		case at := <-arrived:
			delays = append(delays, at.Sub(began).Seconds()*1e3)
		case <-ended:
			return nil, failed
		}
	}
	return delays[1:], nil
}
