package connection

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/cli/exit"
	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/internal/x/phrase"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/witness"
)

// ArchiveSource is what --log and its flags name, and what the command needs of it.
type ArchiveSource struct {
	Path, Node, Flows string // the values of --log, --log-node and --log-flows
	// WholeLog, WithFlows and OnlyLog are as in [Connection].
	WholeLog, WithFlows, OnlyLog bool
	// Warn prints the warnings that it has not printed before.
	Warn func(warnings ...string)
	// Busy shows a sign of life until the caller calls done.
	Busy func(what string) (done func())
}

// ServeArchive opens an archive, and starts its server. Its errors name the flag.
type ServeArchive func(context.Context, ArchiveSource) (ArchiveServer, error)

// ArchiveServer answers the API from an archive, within this process.
type ArchiveServer interface {
	Client(...api.Option) (*api.Client, error)
	Log() *past.Archive
	// FlowDamage names each damaged file of the flow record.
	FlowDamage() []string
	// Download returns nil unless the server has downloaded a cluster's archive.
	Download() *Download
	// NewestHead returns the newest signed head of a cluster's archive that the server reads in parts; or nil.
	NewestHead(context.Context) (*witness.Head, error)
	Close() error
}

// Download is what the download of a cluster's archive has found besides the log.
type Download struct {
	Heads     []string // the signed heads
	Damage    []error
	Abandoned []string // notes about records that the cluster has abandoned
}

// download returns nil unless Dial has downloaded a cluster's archive.
func (c *Connection) download() *Download {
	if c.offline == nil {
		return nil
	}
	return c.offline.Download()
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

// lostEnd returns the first record that a history on disk has lost at its end, and says so; 0 and "" if there is no sign
// of that. A checkpoint is written only after the records before it.
func (c *Connection) lostEnd() (log.Revision, string) {
	if c.offline == nil || c.offline.Log().History == nil || c.download() != nil {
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
	if c.download() == nil {
		return
	}
	if first, ok := errors.AsType[*log.CorruptError](errors.Join(c.download().Damage...)); ok {
		v.BadRevision, v.Problem = uint64(first.Revision), first.What
	}
	for _, note := range c.download().Abandoned {
		fmt.Fprintln(c.out.Stderr, note)
	}
}

// dialArchive returns a client whose calls this process answers from an archive.
func (c *Connection) dialArchive(ctx context.Context) (*api.Client, error) {
	if c.Socket != "" || c.Server != "" || c.Context != "" {
		return nil, exit.Usagef("--log: cannot be combined with --socket, --server or --context")
	}
	server, err := c.serveArchive(ctx, ArchiveSource{
		Path: c.Archive, Node: c.node, Flows: c.flows, WholeLog: c.WholeLog, WithFlows: c.WithFlows, OnlyLog: c.OnlyLog,
		Warn: c.warnOfArchive, Busy: c.out.Busy,
	})
	if err != nil {
		return nil, err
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
		names := phrase.Names(view.Nodes(), func(n *fsm.Node) string { return n.Name })
		c.out.Warn("--log-node: the newest state has no node " + c.node + phrase.Hint(c.node, names))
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
	if c.download() == nil {
		return nil
	}
	return c.download().Heads
}

// StoredHeads returns the signed heads of any archive that Dial has opened: those of a cluster's archive, that of an exported
// file, or those of a state directory.
func (c *Connection) StoredHeads(ctx context.Context) (lines []string, _ error) {
	if c.offline == nil || c.download() != nil {
		return c.ArchivedHeads(), nil
	}
	archive := c.offline.Log()
	if archive.History == nil {
		return linesOf(c.offline.NewestHead(ctx))
	}
	if archive.History.Exported() != nil {
		return linesOf(past.SignedBy(archive.History))
	}
	text, err := os.ReadFile(filepath.Join(archive.Path, cluster.HeadsFile))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	heads, damage := witness.Find(string(text))
	for _, h := range heads {
		lines = append(lines, h.String())
	}
	return lines, cmp.Or(err, damage)
}

// linesOf returns no line for a nil head.
func linesOf(h *witness.Head, err error) ([]string, error) {
	if h == nil {
		return nil, err
	}
	return []string{h.String()}, err
}
