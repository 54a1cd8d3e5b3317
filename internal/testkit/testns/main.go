package testns

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
)

const insideEnv = "VARVE_TEST_NETNS"

// Main is a TestMain for packages that create sockets on any thread, so that Do cannot be used. It runs the
// whole test binary again inside a new network namespace, with the loopback interface up, and returns the
// exit code. m is a *testing.M, or a testleak.Tests.
func Main(m interface{ Run() int }, name string) int {
	if os.Getenv(insideEnv) != "" {
		return m.Run()
	}
	code, err := runInside(name)
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	return code
}

func runInside(name string) (code int, err error) {
	ns, err := New(name)
	if err != nil {
		return 1, err
	}
	defer func() { err = errors.Join(err, ns.Close()) }()
	ctx := context.Background()
	if _, err := ns.Output(ctx, "ip", "link", "set", "lo", "up"); err != nil {
		return 1, err
	}
	cmd := ns.Command(ctx, os.Args[0], os.Args[1:]...)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = os.Stdin, os.Stdout, os.Stderr
	cmd.Env = append(os.Environ(), insideEnv+"=1")
	err = cmd.Run()
	if exit := (*exec.ExitError)(nil); errors.As(err, &exit) {
		return exit.ExitCode(), nil
	}
	return 0, err
}
