// Command apicheck fails if something that a release offered to programs and scripts is gone or changed, or if a new
// package or name is public by accident. It runs in the root of the repository:
//
//	apicheck check          compares the working tree with each baseline in hack/apicheck/releases
//	apicheck add REVISION   writes the baseline of a git revision
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
)

func main() { os.Exit(run(context.Background(), os.Args[1:], os.Stdout, os.Stderr)) }

// run returns 0 for success, 1 if a promise is broken or grows without a reason, and 2 for any other failure.
func run(ctx context.Context, args []string, stdout, stderr io.Writer) int {
	ctx, stop := signal.NotifyContext(ctx, os.Interrupt)
	defer stop()
	var err error
	switch {
	case len(args) == 1 && args[0] == "check":
		err = check(ctx, ".", stdout)
	case len(args) == 2 && args[0] == "add":
		err = add(ctx, ".", args[1], stdout)
	default:
		err = errors.New("usage: apicheck check, or apicheck add REVISION")
	}
	if err == nil {
		return 0
	}
	fmt.Fprintln(stderr, "apicheck:", err)
	if errors.Is(err, errBroken) || errors.Is(err, errGrown) {
		return 1
	}
	return 2
}
