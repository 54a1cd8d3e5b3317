package cli

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"strings"
	"testing"
	"unicode/utf8"

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/internal/kit/cli/exit"
)

// terminal returns the output of run on a terminal with this many columns.
func terminal(t *testing.T, columns uint16, run func(*os.File)) string {
	t.Helper()
	screen, err := os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer screen.Close()
	fd := int(screen.Fd())
	if err := unix.IoctlSetPointerInt(fd, unix.TIOCSPTLCK, 0); err != nil {
		t.Fatal(err)
	}
	n, err := unix.IoctlGetInt(fd, unix.TIOCGPTN)
	if err != nil {
		t.Fatal(err)
	}
	tty, err := os.OpenFile(fmt.Sprintf("/dev/pts/%d", n), os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		t.Fatal(err)
	}
	if err := unix.IoctlSetWinsize(fd, unix.TIOCSWINSZ, &unix.Winsize{Row: 24, Col: columns}); err != nil {
		t.Fatal(err)
	}
	seen := make(chan string)
	go func() {
		var all bytes.Buffer
		_, _ = io.Copy(&all, screen) // ends with EIO when the other side is closed
		seen <- strings.ReplaceAll(all.String(), "\r\n", "\n")
	}()
	run(tty)
	if err := tty.Close(); err != nil {
		t.Fatal(err)
	}
	return <-seen
}

// TestTablesFit checks that all tables fit into 80 columns, and that -o wide has all columns of a pipe.
func TestTablesFit(t *testing.T) {
	t.Setenv("NO_COLOR", "1")
	f := everything(t)
	for _, command := range []string{
		"endpoint list", "policy list", "namespace list", "identity list",
		"bpf endpoint list", "bpf ipcache list", "bpf policy list", "bpf ct list", "bpf nat list", "bpf class list", "bpf fqdn list", "fqdn cache list web --at 41", "log read",
	} {
		show := func(args ...string) string {
			return terminal(t, 80, func(tty *os.File) {
				a := newApp(strings.NewReader(""), tty, io.Discard)
				a.out.Zone = at.Location()
				if code := a.run(t.Context(), append([]string{"--socket", f.socket}, args...)); code != exit.Yes {
					t.Errorf("%s: exit code %d", command, code)
				}
			})
		}
		args := strings.Fields(command)
		for line := range strings.Lines(show(args...)) {
			if n := utf8.RuneCountInString(strings.TrimSuffix(line, "\n")); n > 80 {
				t.Errorf("%s: a line of %d characters: %s", command, n, line)
			}
		}
		wide := show(append(args, "-o", "wide")...)
		wantFit(t, command+" -o wide", wide)
		header, _, _ := strings.Cut(varve(t, f, "", args...).stdout, "\n")
		for column := range strings.FieldsSeq(header) {
			if !strings.Contains(wide, column) {
				t.Errorf("%s -o wide lacks the column %s:\n%s", command, column, wide)
			}
		}
	}
}
