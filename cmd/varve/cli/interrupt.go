package cli

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/varve-net/varve/internal/kit/cli/exit"
)

// grace is how long a command may take to end after a signal. It may be blocked in a read, or be computing.
const grace = 2 * time.Second

// commandsThatWindDown undo or finish their work after a signal, however long that takes. A group stands for all its commands.
var commandsThatWindDown = []string{"agent", "recorder", "dns-proxy", "cleanup", "demo", "ui demo", "connectivity", "log follow"}

func windsDown(command string) bool {
	return slices.ContainsFunc(commandsThatWindDown, func(group string) bool { return strings.HasPrefix(command+" ", group+" ") })
}

// run returns the exit code of a command line. After the end of ctx, it may leave the command behind.
func (a *app) run(ctx context.Context, args []string) int {
	ended := make(chan int, 1)
	go func() { ended <- a.report(ctx, a.execute(ctx, a.root(), args)) }()
	select {
	case code := <-ended:
		return code
	case <-ctx.Done():
	}
	select {
	case code := <-ended:
		return code
	case <-time.After(grace):
	}
	if a.windsDown.Load() {
		return <-ended
	}
	fmt.Fprintln(a.out.Stderr, "varve: interrupted")
	return exit.Failure
}
