// Command varve-cni is the CNI plugin that container runtimes start for each container. `varve cni` does the
// same, but this program contains nothing else, so it starts four times as fast.
package main

import (
	"context"
	"os"
	"os/signal"
	"syscall"

	"github.com/varve-net/varve/internal/cni/plugin"
	"github.com/varve-net/varve/internal/x/version"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop) // a second signal kills the process if the first did not end it
	os.Exit(plugin.Run(ctx, "varve "+version.String()))
}
