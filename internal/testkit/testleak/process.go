package testleak

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"os"
	"slices"
	"strings"
)

// Process is another Go process, whose parts can start again.
type Process struct {
	// Pid is its process id.
	Pid int
	// Socket is the path of the unix socket on which it serves /debug/pprof. Its listener may stay open.
	Socket string
	// Lasting names functions whose goroutines may outlive the parts.
	Lasting []string
	// LastingPort is a server's port. TCP connections over IPv4 to it may outlive the parts. 0: there is none.
	LastingPort uint16
}

// Snapshot has the goroutines and descriptors of a process at one moment.
type Snapshot struct {
	process     Process
	stacks      map[string]string // by the id of the goroutine
	descriptors map[descriptor]int
}

// Snapshot reads what the process holds now.
func (p Process) Snapshot(ctx context.Context) (*Snapshot, error) {
	s := &Snapshot{process: p, stacks: map[string]string{}}
	stacks, err := p.profile(ctx, "goroutine?debug=2")
	if err != nil {
		return nil, err
	}
	for stack := range strings.SplitSeq(stacks, "\n\n") {
		words := strings.SplitN(stack, " ", 3)
		if len(words) < 3 || words[0] != "goroutine" {
			return nil, fmt.Errorf("process %d: %q is not the stack of a goroutine", p.Pid, stack)
		}
		s.stacks[words[1]] = stack
	}
	s.descriptors, err = descriptors(p.Pid)
	return s, err
}

// Since returns the part of s that an earlier snapshot lacks. [Snapshot.Left] then wants only that part to be gone.
func (s *Snapshot) Since(earlier *Snapshot) *Snapshot {
	added := &Snapshot{process: s.process, stacks: maps.Clone(s.stacks), descriptors: map[descriptor]int{}}
	maps.DeleteFunc(added.stacks, func(id, _ string) bool { return earlier.stacks[id] != "" })
	for d, n := range s.descriptors {
		if before := earlier.descriptors[d]; n > before {
			added.descriptors[d] = before
		}
	}
	return added
}

// Left returns an error that lists what the parts of the snapshot's time have left behind. The caller must repeat the
// call until it returns nil, which it does only after the parts have started again.
//
// Goroutines, sockets and pipes have ids, so each one of the snapshot must be gone. Other descriptors, such as those of
// files and of BPF maps, programs and links, are counted by name, and no name of the snapshot may have more than it had.
func (s *Snapshot) Left(ctx context.Context) error {
	p := s.process
	now, err := p.Snapshot(ctx)
	if err != nil {
		return err
	}
	listener, err := p.listener()
	if err != nil {
		return err
	}
	connections, err := p.lastingConnections()
	if err != nil {
		return err
	}
	var left []error
	for _, id := range slices.Sorted(maps.Keys(s.stacks)) {
		stack, runs := now.stacks[id]
		if runs && !slices.ContainsFunc(p.Lasting, func(function string) bool { return strings.Contains(stack, "\n"+function+"(") }) {
			left = append(left, errors.New(stack))
		}
	}
	for d, before := range s.descriptors {
		mustClose := d.isUnique() && d.name != listener && !d.inherited
		switch after := now.descriptors[d]; {
		case d.pid != "" && after <= 2: // the old parts must reap their child, and the new ones watch it
		case slices.Contains(connections, d.name):
		case after > before:
			left = append(left, d.grown(before, after))
		case after > 0 && mustClose:
			left = append(left, fmt.Errorf("%s is still open", d.name))
		}
	}
	return errors.Join(left...)
}

// listener returns the name of the descriptor that listens on p.Socket.
func (p Process) listener() (string, error) {
	table, err := os.ReadFile(fmt.Sprintf("/proc/%d/net/unix", p.Pid))
	if err != nil {
		return "", err
	}
	const flags, inode, path, listens = 3, 6, 7, "00010000" // columns, and __SO_ACCEPTCON
	for line := range strings.Lines(string(table)) {
		if row := strings.Fields(line); len(row) > path && row[flags] == listens && row[path] == p.Socket {
			return "socket:[" + row[inode] + "]", nil
		}
	}
	return "", fmt.Errorf("nobody listens on %s", p.Socket)
}

// lastingConnections returns the names of the descriptors that are connected to p.LastingPort.
func (p Process) lastingConnections() (names []string, err error) {
	if p.LastingPort == 0 {
		return nil, nil
	}
	table, err := os.ReadFile(fmt.Sprintf("/proc/%d/net/tcp", p.Pid))
	const remote, inode = 2, 9 // columns
	for line := range strings.Lines(string(table)) {
		if row := strings.Fields(line); len(row) > inode && strings.HasSuffix(row[remote], fmt.Sprintf(":%04X", p.LastingPort)) {
			names = append(names, "socket:["+row[inode]+"]")
		}
	}
	return names, err
}

func (p Process) profile(ctx context.Context, name string) (string, error) {
	client := http.Client{Transport: &http.Transport{
		DisableKeepAlives: true,
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "unix", p.Socket)
		},
	}}
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://localhost/debug/pprof/"+name, nil)
	if err != nil {
		return "", err
	}
	response, err := client.Do(request)
	if err != nil {
		return "", err
	}
	body, err := io.ReadAll(response.Body)
	if response.StatusCode != http.StatusOK {
		err = fmt.Errorf("profile %s: %s: %s", name, response.Status, body)
	}
	return string(body), errors.Join(err, response.Body.Close())
}
