package serving

import (
	"errors"
	"net"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"
)

// An agent that hangs accepts nothing, so calls fill its queue, and the next one fails.
func TestBindKeepsTheSocketOfABusyAgent(t *testing.T) {
	path := filepath.Join(t.TempDir(), "s")
	fd, err := unix.Socket(unix.AF_UNIX, unix.SOCK_STREAM, 0)
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(unix.Bind(fd, &unix.SockaddrUnix{Name: path}), unix.Listen(fd, 0)); err != nil {
		t.Fatal(err)
	}
	waiting, err := net.Dial("unix", path)
	if err != nil {
		t.Fatal(err)
	}
	defer waiting.Close()
	if l, err := Bind(path, "", ""); err == nil {
		l.Close()
		t.Fatal("the socket was replaced")
	}
	unix.Close(fd)
	l, err := Bind(path, "", "")
	if err != nil {
		t.Fatalf("the socket of a dead agent: %v", err)
	}
	l.Close()
}
