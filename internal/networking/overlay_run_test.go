//go:build linux

package networking

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"

	"github.com/varve-net/varve/dataplane"
	"github.com/varve-net/varve/internal/testkit/testwait"
)

// failingKernel cannot attach programs.
type failingKernel struct{ *dataplane.Dataplane }

func (failingKernel) AttachAtNewAddresses(context.Context) error { return errors.New("no room") }

// firstLine keeps what is logged, and then calls stop.
type firstLine struct {
	strings.Builder
	stop func()
}

func (l *firstLine) Write(p []byte) (int, error) {
	defer l.stop()
	return l.Builder.Write(p)
}

// An address may have come before Run began to watch.
func TestRunAttachesAtItsStartAndLogsAFailure(t *testing.T) {
	ctx, stop := context.WithTimeout(t.Context(), testwait.Patience)
	defer stop()
	logged := &firstLine{stop: stop}
	o := &Overlay{cfg: OverlayConfig{Kernel: failingKernel{}, Logger: slog.New(slog.NewTextHandler(logged, nil))}}
	if err := o.Run(ctx); err != nil || !strings.Contains(logged.String(), "no room") {
		t.Errorf("Run returns %v, and has logged %q", err, logged.String())
	}
}
