// Package offline answers the API from an archive, without an agent: an exported file, or a state directory.
// It uses the same handlers as an agent. Calls that change something or need a kernel are refused.
package offline

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/api"
	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/fsm"
	clusterarchive "github.com/varve-net/varve/internal/archive"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/internal/server"
	"github.com/varve-net/varve/internal/x/socket"
	"github.com/varve-net/varve/internal/x/version"
	"github.com/varve-net/varve/log"
)

// Config has the settings of a Server.
type Config struct {
	// Path is an exported file, an agent's state directory, or the folder log or log/history in it.
	Path string
	// Node is the node for which to answer. Default: the node that exported the file or has the state
	// directory, or the only node in the log.
	Node string
	// Flows is a copy of the folder with a node's flow record. Default: the one in the state directory.
	Flows string
	// WithoutFlows leaves out the flow record of the state directory, since it takes time to open.
	WithoutFlows bool
	Logger       *slog.Logger
	// ArchivedLog is read instead of Path, if it is not nil. Then [Server.Archive] has no History, and the server
	// cannot verify the log.
	ArchivedLog *clusterarchive.Reader
	// ArchivedFlows has the flows of all nodes, if Path is a copy of a cluster's archive.
	ArchivedFlows *clusterarchive.FlowFolder
}

// Server answers for one archive, only within this process.
type Server struct {
	Archive *past.Archive
	flows   *flows.Store   // nil: no flow record
	nodes   *archivedNodes // nil without Config.ArchivedFlows
	pairs   *pairs
	stop    context.CancelFunc
	served  chan error
	// fetchErr says why the newest state could not be fetched from Config.ArchivedLog.
	fetchErr atomic.Pointer[error]
}

// Serve opens an archive and answers for it as the agent of its node would.
func Serve(ctx context.Context, c Config) (*Server, error) {
	archive, err := openLog(ctx, c)
	if err != nil {
		return nil, err
	}
	recorded, err := openFlows(c)
	if err != nil {
		return nil, errors.Join(err, closeLog(archive))
	}
	// Compute the newest state only when it is needed, since that takes a replay, and most questions are
	// about the past.
	s := &Server{Archive: archive, pairs: newPairs(), served: make(chan error, 1)}
	view := sync.OnceValue(s.newest)
	node := nodeOf(ctx, c, archive, view)
	var nodes *archivedNodes
	if c.ArchivedFlows != nil {
		if nodes, err = newArchivedNodes(ctx, c.ArchivedFlows); err == nil && recorded == nil {
			recorded, err = nodes.openOwn(ctx, node, archive.Now())
		}
		if err != nil {
			return nil, errors.Join(err, nodes.close(), closeLog(archive))
		}
	}
	serving, stop := context.WithCancel(context.WithoutCancel(ctx))
	s.flows, s.nodes, s.stop = recorded, nodes, stop
	info := server.Info{Version: version.String(), Cluster: archive.Cluster, Node: node, PID: os.Getpid(), StartedUnixNS: time.Now().UnixNano()}
	if id, err := cluster.LoadIdentity(c.Path); err == nil {
		info.ServerID = id.ServerID
	}
	own := server.Config{
		Listener: s.pairs, Cluster: archive.Cluster, Node: node, Info: info,
		Log: archivedLog{archive, view}, Projector: projector{archive, view, node}, Endpoints: server.NoEndpoints{Err: errArchive},
		Kernel: server.NoKernel{Err: errNoKernel}, Monitor: server.NoKernel{Err: errNoKernel}, Past: archive.Past, Flows: recorded, Archive: true, Logger: c.Logger,
	}
	if nodes != nil {
		own.OtherNodes = nodes.others(serving, own)
		own.ArchivedFlows = c.ArchivedFlows
	} else if info.ServerID != "" { // a state directory
		own.ArchivedFlows = clusterarchive.CopiesIn(c.Path)
	}
	server := server.New(own)
	go func() { s.served <- server.Serve(serving) }()
	return s, nil
}

func openLog(ctx context.Context, c Config) (*past.Archive, error) {
	if c.ArchivedLog != nil {
		return &past.Archive{Past: c.ArchivedLog.Past(), Path: c.Path}, nil
	}
	return past.OpenArchive(ctx, c.Path, c.Logger)
}

func closeLog(a *past.Archive) error {
	if a.History == nil {
		return nil
	}
	return a.History.Close()
}

// Log returns the log from which the server answers.
func (s *Server) Log() *past.Archive { return s.Archive }

// FlowDamage names each damaged file of the node's flow record, and what is wrong with it.
func (s *Server) FlowDamage() []string {
	if s.flows == nil {
		return nil
	}
	return s.flows.Damage()
}

// openFlows opens the flow record that belongs to the archive. It returns nil if there is none.
func openFlows(c Config) (*flows.Store, error) {
	if c.Flows != "" {
		return flows.OpenReadOnly(c.Flows)
	}
	if c.WithoutFlows {
		return nil, nil
	}
	s, err := flows.OpenReadOnly(filepath.Join(c.Path, "flows"))
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.ENOTDIR) {
		return nil, nil
	}
	return s, err
}

// newest returns the state at the newest revision. For a filtered or damaged archive it returns an empty
// state, and questions about it get an error with the reason.
func (s *Server) newest() fsm.View {
	v, err := s.Archive.View(context.Background(), s.Archive.Newest())
	if err == nil {
		return v
	}
	if s.Archive.History == nil && !errors.Is(err, log.ErrCorrupt) && !errors.Is(err, log.ErrCompacted) {
		s.fetchErr.Store(&err)
	}
	return fsm.View{}
}

// unread returns an error if answers may have used an empty state, because the archive did not answer.
func (s *Server) unread() error {
	if err := s.fetchErr.Load(); err != nil {
		return *err
	}
	return nil
}

// nodeOf returns the node for which to answer.
func nodeOf(ctx context.Context, c Config, a *past.Archive, newest func() fsm.View) string {
	if c.Node != "" {
		return c.Node
	}
	if a.History != nil && a.History.Exported().GetNode() != "" {
		return a.History.Exported().GetNode()
	}
	if id, err := cluster.LoadIdentity(c.Path); err == nil && id.Cluster == a.Cluster {
		return id.Node
	}
	view, err := a.Narrow(0).View(ctx, a.Newest()) // it has only the nodes
	if err != nil {
		view = newest()
	}
	var names []string
	for n := range view.Nodes() {
		names = append(names, n.Name)
	}
	if len(names) == 1 {
		return names[0]
	}
	return ""
}

// Client returns a client of the server.
func (s *Server) Client(options ...api.Option) (*api.Client, error) {
	return api.New("", append(options, api.WithDialer(s.pairs.dial))...)
}

// Close ends the server.
func (s *Server) Close() error {
	s.stop()
	err := errors.Join(<-s.served, s.nodes.close())
	if s.flows != nil {
		err = errors.Join(err, s.flows.Close())
	}
	return errors.Join(err, closeLog(s.Archive), s.unread())
}

// pairs is a listener for connections within this process. They are socket pairs, so nobody else can connect.
type pairs struct {
	accept chan net.Conn
	closed chan struct{}
	once   sync.Once
}

func newPairs() *pairs { return &pairs{accept: make(chan net.Conn), closed: make(chan struct{})} }

func socketPair() (near, far net.Conn, err error) {
	syscall.ForkLock.RLock() // no child process may inherit the sockets
	defer syscall.ForkLock.RUnlock()
	fds, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM, 0)
	if err != nil {
		return nil, nil, os.NewSyscallError("socketpair", err)
	}
	near, err = conn(fds[0])
	if err != nil {
		return nil, nil, errors.Join(err, unix.Close(fds[1]))
	}
	far, err = conn(fds[1])
	if err != nil {
		return nil, nil, errors.Join(err, near.Close())
	}
	return near, far, nil
}

func (p *pairs) dial(ctx context.Context) (net.Conn, error) {
	near, far, err := socketPair()
	if err != nil {
		return nil, err
	}
	select {
	case p.accept <- socket.Own{Conn: far}:
		return near, nil
	case <-p.closed:
		err = net.ErrClosed
	case <-ctx.Done():
		err = ctx.Err()
	}
	return nil, errors.Join(err, near.Close(), far.Close())
}

func conn(fd int) (net.Conn, error) {
	f := os.NewFile(uintptr(fd), "socketpair")
	defer f.Close()
	return net.FileConn(f)
}

// Accept implements net.Listener.
func (p *pairs) Accept() (net.Conn, error) {
	select {
	case c := <-p.accept:
		return c, nil
	case <-p.closed:
		return nil, net.ErrClosed
	}
}

// Close implements net.Listener.
func (p *pairs) Close() error {
	p.once.Do(func() { close(p.closed) })
	return nil
}

// Addr implements net.Listener.
func (p *pairs) Addr() net.Addr { return &net.UnixAddr{Net: "unix", Name: "archive"} }

var _ log.Reader = archivedLog{}
