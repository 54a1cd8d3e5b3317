package middleware

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect"

	"github.com/varve-net/varve/internal/x/socket"
)

func untilEnd(ctx context.Context) error {
	<-ctx.Done()
	return ctx.Err()
}

func TestAQueryGetsTheDefaultDeadlineUnlessItHasOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		err := NewBudget(false).run(t.Context(), untilEnd)
		explained := connect.CodeOf(err) == connect.CodeDeadlineExceeded && strings.Contains(err.Error(), "later deadline")
		if !explained || time.Since(began) != socket.RequestTimeout {
			t.Errorf("after %s: %v", time.Since(began), err)
		}

		began = time.Now()
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		if err := NewBudget(false).run(ctx, untilEnd); err == nil || time.Since(began) != time.Hour {
			t.Errorf("after %s: %v", time.Since(began), err)
		}
	})
}

func TestFurtherQueriesWaitAndEndWithTheirCallers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := NewBudget(false)
		running, stop := context.WithCancel(t.Context())
		for range cap(b.slots) {
			go b.run(running, untilEnd)
		}
		synctest.Wait()
		errRan := errors.New("it has run")
		query := func(context.Context) error { return errRan }
		impatient, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := b.run(impatient, query); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("without a free slot: %v", err)
		}
		stop()
		if err := b.run(t.Context(), query); !errors.Is(err, errRan) {
			t.Errorf("with a free slot: %v", err)
		}
	})
}
