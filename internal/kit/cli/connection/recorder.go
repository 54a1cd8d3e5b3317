package connection

import (
	"context"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/varve-net/varve/internal/x/socket"
	"github.com/varve-net/varve/internal/x/timing"
)

// recorderStart is how long a recorder may need until it has its socket.
const recorderStart = 30 * time.Second

// awaitRecorder waits for the socket of a recorder that this user has just started.
func awaitRecorder(ctx context.Context, path string) {
	ctx, cancel := context.WithTimeout(ctx, recorderStart)
	defer cancel()
	for range timing.Every(ctx, 100*time.Millisecond) {
		if conn, err := new(net.Dialer).DialContext(ctx, "unix", path); err == nil {
			_ = conn.Close() // nothing was sent
			return
		}
		if !recorderRuns() {
			return
		}
	}
}

// recorderRuns reports whether a process of `varve recorder` will use this user's default socket.
func recorderRuns() bool {
	processes, _ := filepath.Glob("/proc/[0-9]*") // the pattern is valid
	words := func(file string) []string {
		text, _ := os.ReadFile(file) // the process has ended, or is another user's
		return strings.Split(string(text), "\x00")
	}
	choosesSocket := func(word string) bool {
		return strings.HasPrefix(word, "--socket") || strings.HasPrefix(word, socket.Env+"=")
	}
	return slices.ContainsFunc(processes, func(process string) bool {
		args := words(process + "/cmdline")
		if len(args) < 2 || args[1] != "recorder" || filepath.Base(args[0]) != "varve" {
			return false
		}
		environment := words(process + "/environ")
		return slices.Contains(environment, "HOME="+os.Getenv("HOME")) && !slices.ContainsFunc(slices.Concat(args, environment), choosesSocket)
	})
}
