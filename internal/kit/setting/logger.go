package setting

import (
	"io"
	"log/slog"

	"github.com/varve-net/varve/internal/x/offload"
)

// The values of --log-level and --log-format.
var (
	LogLevels  = []string{"debug", "info", "warn", "error"}
	LogFormats = []string{"text", "json"}
)

// NewLogger makes a logger that writes to w. level must be one of LogLevels, and format one of LogFormats.
func NewLogger(w io.Writer, level, format string) (*slog.Logger, error) {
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
