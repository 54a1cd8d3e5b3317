package dns

import (
	"context"
	"errors"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

func TestStartingAgentReplacesAHungProxy(t *testing.T) {
	t.Parallel()
	w := newResolvers(t)
	hung := w.proxyPID()
	w.agent.Kill()
	w.Must(unix.Kill(hung, unix.SIGSTOP))
	defer unix.Kill(hung, unix.SIGCONT)
	w.start()
	w.Eventually("another proxy answers", func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		s, err := w.proxy.Status(ctx)
		if s.PID == hung {
			return errors.New("the stopped proxy answers")
		}
		return err
	})
}
