// Package socket has the path of the agent's unix socket, and tells who is at the other end of a connection.
package socket

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"
)

// OfRecorder returns the default path of this user's recorder; "" if the user has no home directory.
func OfRecorder() string {
	state := os.Getenv("XDG_STATE_HOME")
	if home, err := os.UserHomeDir(); !filepath.IsAbs(state) && err == nil {
		state = filepath.Join(home, ".local", "state")
	}
	if !filepath.IsAbs(state) {
		return ""
	}
	return filepath.Join(state, "varve", "recorder.sock")
}

// Default is the path of the agent's socket if the settings have no other.
const Default = "/run/varve/varve.sock"

// Env is the environment variable with the socket's address. Clients use it if no address is given.
const Env = "VARVE_SOCKET"

// RelayGreeting is what `varve kubernetes relay` prints when it has connected to the socket.
const RelayGreeting = "varve relay\n"

// maxPath is the longest path that the kernel allows for a unix socket: the size of sun_path without the
// final zero (unix(7)).
const maxPath = 107

// Stopping is the error message for open calls when the agent stops or restarts.
const Stopping = "the agent stops; connect again"

// EpochHeader has the node's epoch, in the response to a subscription with marks. The client of cbdaf750 needs it.
const EpochHeader = "Varve-Epoch"

// VocabularyHeader is in the Go client's requests for records. It has the id of the events that the client can read.
const VocabularyHeader = "Varve-Vocabulary"

// TailHeader is in each response to Read. Without it, `varve log tail` of cbdaf750 reads the whole log.
const TailHeader = "Varve-Tail"

// GrowingHeader is in the error of a change that the node accepts only after its BPF maps have grown.
const GrowingHeader = "Varve-Growing"

// UnchangedHeader is in an error of a call that has certainly changed nothing, so that another node may get it.
const UnchangedHeader = "Varve-Unchanged"

// Probe is the value of the header Varve-Linearizable with which a client chooses among its servers.
// It differs from a linearizable read only in its error.
const Probe = "probe"

// RequestTimeout is the default time limit of a command's request, and of a query that has no deadline.
const RequestTimeout = 10 * time.Minute

// GeneratedID begins the request ids that a client with several servers makes by itself.
const GeneratedID = "auto-"

// Warning stands before a finding in the message of a check that passes. The summary of `varve status` shows such a message.
const Warning = "warning: "

// AssertionsCheck names the check of assertions, for which `varve status --wait` does not wait.
const AssertionsCheck = "assertions"

// NoAddress begins the message of a check while the node has no address for another container.
const NoAddress = "no address is left"

// Path returns the socket for an address. An address is a path, unix:///path, or @name for an abstract
// socket. An empty address means $VARVE_SOCKET or, if that is not set, Default.
func Path(address string) (string, error) {
	if address == "" {
		address = os.Getenv(Env)
	}
	if address == "" {
		return Default, nil
	}
	path := address
	if scheme, rest, ok := strings.Cut(address, ":"); ok && !strings.Contains(scheme, "/") {
		if scheme != "unix" {
			return "", fmt.Errorf("address %q: unknown scheme %q; give the path of a unix socket, e.g. %s", address, scheme, Default)
		}
		path = rest
		if strings.HasPrefix(rest, "//") {
			path = rest[len("//"):]
			if !strings.HasPrefix(path, "/") {
				return "", fmt.Errorf("address %q: has a host; write unix:///path or unix:path", address)
			}
		}
	}
	switch {
	case path == "":
		return "", fmt.Errorf("address %q: has no path; give one such as %s", address, Default)
	case len(path) > maxPath:
		return "", fmt.Errorf("address %q: the path has %d bytes, a unix socket's at most %d; choose a shorter one", address, len(path), maxPath)
	}
	return path, nil
}
