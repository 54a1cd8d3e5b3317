package connection

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"runtime/debug"
	"slices"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/archive"
	"github.com/varve-net/varve/internal/bugtool"
	"github.com/varve-net/varve/internal/kit/cli/exit"
	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/internal/x/nearest"
	"github.com/varve-net/varve/log"
)

// ArchiveSource is what --log and its flags name. The Config of package offline explains the fields.
type ArchiveSource struct {
	Path, Node, Flows string
	WithoutFlows      bool
	ArchivedLog       *archive.Reader
	ArchivedFlows     *archive.FlowFolder
}

// ServeArchive opens an archive, and starts its server.
type ServeArchive func(context.Context, ArchiveSource) (ArchiveServer, error)

// ArchiveServer answers the API from an archive, within this process.
type ArchiveServer interface {
	Client(...api.Option) (*api.Client, error)
	Log() *past.Archive
	// FlowDamage names each damaged file of the flow record.
	FlowDamage() []string
	Close() error
}

// openClusterArchive opens the cluster's archive that --log names, and returns the node that wrote it last.
func (c *Connection) openClusterArchive(ctx context.Context) (node string, err error) {
	from, err := archive.Open(c.Archive)
	if err != nil {
		return "", exit.Usagef("--log: %w", err)
	}
	if !c.WholeLog {
		c.archiveReader, err = from.OpenReader(ctx)
		if err != nil {
			return "", fmt.Errorf("--log: %w", err)
		}
		c.warnOfArchive(c.archiveReader.Warnings()...)
		return c.archiveReader.Node, nil
	}
	done := c.out.Busy("downloading the archive")
	c.downloaded, err = from.Download(ctx)
	done()
	if err != nil {
		return "", fmt.Errorf("--log: %w", err)
	}
	for _, err := range c.downloaded.Damage {
		c.warnOfArchive(err.Error())
	}
	c.warnOfArchive(c.downloaded.Notes...)
	return c.downloaded.Node, nil
}

// warnOfArchive prints the warnings that it has not printed before.
func (c *Connection) warnOfArchive(warnings ...string) {
	for _, text := range warnings {
		if !slices.Contains(c.archiveWarnings, text) {
			c.archiveWarnings = append(c.archiveWarnings, text)
			fmt.Fprintf(c.out.Stderr, "varve: %s: %s\n", c.out.Colors.Warn.Sprint("warning"), text)
		}
	}
}

// archivedFlows returns the flows in the archive that --log names, or nil if the command needs none.
func (c *Connection) archivedFlows() *archive.FlowFolder {
	from, err := archive.Open(c.Archive)
	if err != nil || !c.WithFlows { // openClusterArchive has reported the error
		return nil
	}
	return from.Flows()
}

// lostEnd returns the first record that a history on disk has lost at its end, and says so; 0 and "" if there is no sign
// of that. A checkpoint is written only after the records before it.
func (c *Connection) lostEnd() (log.Revision, string) {
	if c.offline == nil || c.offline.Log().History == nil || c.downloaded != nil {
		return 0, ""
	}
	all, last := c.offline.Log().History.Checkpoints(), c.offline.Log().Newest()
	if len(all) == 0 || all[len(all)-1] <= last {
		return 0, ""
	}
	return last + 1, fmt.Sprintf("the history ends at revision %d, "+
		"but has a checkpoint of revision %d: the records after its end are lost; use another copy", last, all[len(all)-1])
}

// AddArchiveFindings adds to the result of a verification what only the files or the download know.
func (c *Connection) AddArchiveFindings(v *varvev1.VerifyResponse) {
	if first, text := c.lostEnd(); text != "" && v.Problem == "" {
		v.BadRevision, v.Problem = uint64(first), text
	}
	if c.downloaded == nil {
		return
	}
	if first, ok := errors.AsType[*log.CorruptError](errors.Join(c.downloaded.Damage...)); ok {
		v.BadRevision, v.Problem = uint64(first.Revision), first.What
	}
	for _, note := range c.downloaded.Abandoned {
		fmt.Fprintln(c.out.Stderr, note)
	}
}

// dialArchive returns a client whose calls this process answers from an archive.
func (c *Connection) dialArchive(ctx context.Context) (*api.Client, error) {
	if c.Socket != "" || c.Server != "" || c.Context != "" {
		return nil, exit.Usagef("--log: cannot be combined with --socket, --server or --context")
	}
	path, node, recorded := c.Archive, c.node, c.flows
	var err error
	var archivedFlows *archive.FlowFolder
	if archive.Is(path) {
		writer, err := c.openClusterArchive(ctx)
		if err != nil {
			return nil, err
		}
		node, archivedFlows = cmp.Or(node, writer), c.archivedFlows()
		if c.downloaded != nil {
			path = c.downloaded.Dir
		}
	} else if info, serr := os.Stat(path); serr == nil && info.Mode().IsRegular() {
		c.bugtoolArchive, err = bugtool.Open(path)
		if err != nil {
			return nil, fmt.Errorf("--log: %w", err)
		}
		if c.bugtoolArchive != nil {
			path, recorded = c.bugtoolArchive.Log, cmp.Or(recorded, c.bugtoolArchive.Flows)
		}
	}
	// A replay keeps most of its memory until the end. With fewer garbage collections it takes a fifth less
	// time.
	debug.SetGCPercent(200)
	done := c.out.Busy("opening the log")
	server, err := c.serveArchive(context.Background(), ArchiveSource{
		Path: path, Node: node, Flows: recorded, WithoutFlows: c.OnlyLog,
		ArchivedLog: c.archiveReader, ArchivedFlows: archivedFlows,
	})
	done()
	if err != nil {
		return nil, fmt.Errorf("--log: %w", err)
	}
	c.offline = server
	if h := server.Log().History; h != nil && h.Damage() != nil {
		c.warnOfArchive(h.Damage().Error())
	}
	if _, text := c.lostEnd(); text != "" {
		c.warnOfArchive(text)
	}
	for _, text := range server.FlowDamage() {
		c.warnOfArchive(text + "; the later flows of this file are missing")
	}
	c.suggestLogNode(ctx, server.Log().Past)
	c.client, err = server.Client(c.showBusy("reading the log"))
	if err != nil {
		return nil, err
	}
	return c.client, nil
}

// suggestLogNode warns if --log-node names a node that the archive does not have.
func (c *Connection) suggestLogNode(ctx context.Context, p *past.Past) {
	if c.node == "" {
		return
	}
	view, err := p.Narrow(0).View(ctx, p.Newest()) // the command itself reports it
	if err != nil {
		return
	}
	if _, ok := view.Node(c.node); !ok {
		names := nearest.Names(view.Nodes(), func(n *fsm.Node) string { return n.Name })
		c.out.Warn("--log-node: the newest state has no node " + c.node + nearest.Hint(c.node, names))
	}
}

// Past returns the states in the archive that Dial has opened. It returns nil if an agent answers.
func (c *Connection) Past() *past.Past {
	if c.offline == nil {
		return nil
	}
	return c.offline.Log().Past
}

// ArchivedHeads returns the signed heads of a cluster's archive, if Dial has downloaded one.
func (c *Connection) ArchivedHeads() []string {
	if c.downloaded == nil {
		return nil
	}
	return c.downloaded.Heads
}
