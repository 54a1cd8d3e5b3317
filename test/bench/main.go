// Bench measures the parts of varve that must be fast, and other programs that do the same, in alternating rounds of
// one run. It writes the figures as JSON, as plots, and into docs/benchmarks.md. A section that fails makes it fail
// at the end; no figure does.
//
//	bench run    [-plan quick] [-only append,replay] -varve BINARY -out results.json
//	bench report -in results.json -docs DIR
//
// "bench run" starts itself with the other commands, as separate processes. With BENCH_PROFILE=FILE in the environment,
// each writes its profile to FILE.COMMAND.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"runtime/pprof"
	"syscall"
)

type command func(ctx context.Context, args []string, stdout, stderr io.Writer) error

var commands = map[string]command{
	"run":         runCommand,
	"section":     sectionCommand,
	"report":      reportCommand,
	"guest":       guestCommand,
	"load":        loadCommand,
	"replay":      replayCommand,
	"history":     historyCommand,
	"audit":       auditCommand,
	"traffic":     trafficCommand,
	"etcd-server": etcdServerCommand,
	"dns-load":    dnsLoadCommand,
	"dns-server":  dnsServerCommand,
	"coredns":     coreDNSCommand,
	"http-load":   httpLoadCommand,
	"http-server": httpServerCommand,
	"nats-server": natsServerCommand,
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	code := run(ctx, os.Args[1:], os.Stdout, os.Stderr)
	stop()
	os.Exit(code)
}

func run(ctx context.Context, args []string, stdout, stderr io.Writer) int {
	if len(args) == 0 || commands[args[0]] == nil {
		fmt.Fprintln(stderr, "usage: bench run|report [flags]; bench run -h shows them")
		return 2
	}
	if file := os.Getenv("BENCH_PROFILE"); file != "" {
		stop, err := profile(file + "." + args[0])
		if err != nil {
			fmt.Fprintln(stderr, "BENCH_PROFILE:", err)
			return 1
		}
		defer stop()
	}
	err := commands[args[0]](ctx, args[1:], stdout, stderr)
	switch {
	case errors.Is(err, flag.ErrHelp):
		return 0
	case err != nil:
		fmt.Fprintf(stderr, "bench %s: %v\n", args[0], err)
		return 1
	default:
		return 0
	}
}

// profile writes a profile of the processor's time to a file, until stop is called.
func profile(path string) (stop func(), err error) {
	f, err := os.Create(path)
	if err != nil {
		return nil, err
	}
	return func() { pprof.StopCPUProfile(); f.Close() }, pprof.StartCPUProfile(f)
}
