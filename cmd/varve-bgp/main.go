// Command varve-bgp speaks BGP for a node. It is a program of its own, so that nodes without BGP pay no memory for
// GoBGP. The agent, systemd or Kubernetes starts it; see docs/load-balancing/bgp.md.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"os"
	"os/signal"
	"syscall"

	"github.com/varve-net/varve/internal/bgp/speaker"
	"github.com/varve-net/varve/internal/kit/speakerlink"
	"github.com/varve-net/varve/internal/x/socket"
	"github.com/varve-net/varve/internal/x/version"
)

// exitRestart asks to be started again. It is EX_TEMPFAIL of sysexits.h.
const exitRestart = 75

func main() { os.Exit(run()) }

func run() int {
	folder := flag.String("dir", string(speakerlink.FolderOf(socket.Default)), "the folder bgp beside the agent's socket")
	pod := flag.Bool("pod", false, "run as a container: wait while the node has no BGP, and take SIGTERM for the start of a graceful restart")
	showVersion := flag.Bool("version", false, "print the version")
	flag.Parse()
	switch {
	case flag.NArg() > 0:
		fmt.Fprintf(os.Stderr, "varve-bgp: %q: this program takes only flags; to see sessions, run `varve bgp peers`\n", flag.Arg(0))
		return 2
	case *showVersion:
		fmt.Println(speakerlink.Program, version.String())
		return 0
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	context.AfterFunc(ctx, stop) // a second signal kills the process if the first did not end it
	// The reader of the agent's output may end with the agent.
	signal.Ignore(syscall.SIGPIPE)
	logger := slog.New(slog.NewTextHandler(os.Stderr, nil)).With("process", speakerlink.Program)
	switch err := speaker.Run(ctx, speaker.Config{Folder: speakerlink.Folder(*folder), Pod: *pod, Logger: logger}); {
	case err == nil:
		logger.Info("ended; the speaker runs only while its node has BGP", "dir", *folder)
	case errors.Is(err, speaker.ErrRestart):
		logger.Info("ended, to be started again", "reason", err)
		return exitRestart
	default:
		logger.Error("ended", "error", err)
		return 1
	}
	return 0
}
