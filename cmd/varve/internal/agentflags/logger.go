package agentflags

import (
	"io"
	"log/slog"

	"github.com/varve-net/varve/internal/x/offload"
)

var (
	logLevels  = []string{"debug", "info", "warn", "error"}
	logFormats = []string{"text", "json"}
)

// newLogger makes a logger that writes to w. level must be one of logLevels, and format one of logFormats.
func newLogger(w io.Writer, level, format string) (*slog.Logger, error) {
	var l slog.Level
	if err := l.UnmarshalText([]byte(level)); err != nil {
		return nil, err
	}
	opts := slog.HandlerOptions{Level: l}
	out := &offload.Writer{To: w} // w may be a file on a disk that hangs
	logger := slog.New(slog.NewTextHandler(out, &opts))
	if format == "json" {
		logger = slog.New(slog.NewJSONHandler(out, &opts))
	}
	out.Dropped = func(lines uint64) {
		logger.Error("lines of this output are lost, because it could not be written in time", "lines", lines)
	}
	return logger, nil
}
