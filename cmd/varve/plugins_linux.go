package main

import (
	"context"

	"github.com/varve-net/varve/internal/cni/plugin"
	"github.com/varve-net/varve/internal/x/version"
)

// Container runtimes start the program by the names of the CNI plugins.
func init() {
	run := func(ctx context.Context) int { return plugin.Run(ctx, "varve "+version.String()) }
	plugins = map[string]func(context.Context) int{plugin.Plugin: run, plugin.Loopback: run}
}
