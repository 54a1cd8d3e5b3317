package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
)

// appendClients are the numbers of clients that append at the same time.
var appendClients = []int{1, 16, 256}

// clientsPerConnection is how many clients share a connection, as the goroutines of one program do. etcd's own
// benchmark recommends ten.
const clientsPerConnection = 16

// streamDepth is how many unanswered appends each client of varve-stream has.
const streamDepth = 16

// runAppend measures durable appends of clients in a separate process: events of 256 bytes to varve, values of 256
// bytes to etcd. Both use the same disk and a unix socket, in alternating order.
func runAppend(ctx context.Context, p *plan, out sink) error {
	for round, out := range p.eachRound(out) {
		for _, clients := range appendClients {
			if err := p.appendRound(ctx, out, round, clients); err != nil {
				return err
			}
		}
	}
	return nil
}

func (p *plan) appendRound(ctx context.Context, out sink, round, clients int) error {
	dir := filepath.Join(p.dir, fmt.Sprintf("append-%d-%d", round, clients))
	defer os.RemoveAll(dir)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	column := counted(clients, "client")
	steps := []func() error{
		func() error { return p.appendVarve(ctx, out, filepath.Join(dir, "v"), column, clients) },
		func() error { return p.appendEtcd(ctx, out, dir, column, clients) },
		func() error {
			return p.load(ctx, out, "varve, in process", column, "-target", "varve-inproc", "-addr", subdir(dir, "vi"), "-clients", strconv.Itoa(clients))
		},
		func() error {
			return p.load(ctx, out, "etcd, in process", column, "-target", "etcd-inproc", "-addr", subdir(dir, "ei"), "-clients", strconv.Itoa(clients))
		},
	}
	for i := range steps {
		// Each round begins with another subject.
		if err := steps[(i+round)%len(steps)](); err != nil {
			return err
		}
	}
	return nil
}

func subdir(dir, name string) string {
	path := filepath.Join(dir, name)
	_ = os.MkdirAll(path, 0o700) // if it fails, opening a file in it reports the error
	return path
}

// appendWay is a row: a target of `bench load`, and how many appends each client has in flight.
type appendWay struct{ subject, target, depth string }

var appendWays = []appendWay{
	{"varve", "varve", "1"},
	{"varve, one request per event", "varve-unary", "1"},
	{fmt.Sprintf("varve, stream, %d in flight", streamDepth), "varve-stream", strconv.Itoa(streamDepth)},
}

func (p *plan) appendVarve(ctx context.Context, out sink, dir, column string, clients int) error {
	a, err := p.startAgent(ctx, dir, "")
	if err != nil {
		return err
	}
	defer a.stop()
	conns := strconv.Itoa((clients + clientsPerConnection - 1) / clientsPerConnection)
	for _, step := range appendWays {
		err := p.load(ctx, out, step.subject, column, "-target", step.target, "-addr", a.socket,
			"-clients", strconv.Itoa(clients), "-conns", conns, "-depth", step.depth)
		if err != nil {
			return err
		}
	}
	return nil
}

func (p *plan) appendEtcd(ctx context.Context, out sink, dir, column string, clients int) error {
	socket := filepath.Join(dir, "e.sock")
	s, err := startSelf(ctx, "etcd-server", "-dir", subdir(dir, "e"), "-socket", socket)
	if err != nil {
		return err
	}
	defer s.stop()
	conns := strconv.Itoa((clients + clientsPerConnection - 1) / clientsPerConnection)
	return p.load(ctx, out, "etcd", column, "-target", "etcd", "-addr", socket, "-clients", strconv.Itoa(clients), "-conns", conns)
}

// load runs a process with clients and adds its measurements to out.
func (p *plan) load(ctx context.Context, out sink, subject, column string, args ...string) error {
	if out.spares(cell{"", column, subject}) {
		return nil
	}
	var l Load
	args = append([]string{"load", "-seconds", fmt.Sprint(p.length.Seconds())}, args...)
	if err := runSelf(ctx, &l, args...); err != nil {
		return err
	}
	out.add("events/s", column, subject, float64(l.Events)/l.Seconds)
	out.add("p50, ms", column, subject, quantile(l.Micros, 0.50)/1e3)
	out.add("p99, ms", column, subject, quantile(l.Micros, 0.99)/1e3)
	return nil
}
