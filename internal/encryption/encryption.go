//go:build linux

// Package encryption sets up the kernel's IPsec according to the log and the key file, and announces in the log which
// keys this node can receive.
package encryption

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/cluster/trust"
	"github.com/varve-net/varve/dataplane"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/index"
	"github.com/varve-net/varve/internal/kit/component"
	"github.com/varve-net/varve/internal/x/durable"
	"github.com/varve-net/varve/internal/x/input"
	"github.com/varve-net/varve/internal/x/system"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/projections/ipsec"
)

// encryptionEvery is how often the key file is read. In a small cluster, the kernel's IPsec is checked as often.
const encryptionEvery = 2 * time.Second

// Config has the settings of a node for encryption.
type Config struct {
	Node string
	// KeyFile has the keys that all nodes share. ByCertificate takes keys from the Credentials, and prefers them.
	// With neither, the node does not encrypt.
	KeyFile       string
	ByCertificate bool
	Credentials   *trust.Credentials
	// Settings are those of the kernel. If the node does not encrypt, only Port counts.
	Settings dataplane.Encryption
	// Nodes also encrypts the node's own packets, except at its ExemptPorts (see [ParsePorts]).
	Nodes       bool
	ExemptPorts []string
	Seals       Seals
	// RunDir is a folder that a reboot empties.
	RunDir string
	// Kernel opens the kernel's IPsec.
	Kernel func(dataplane.Encryption) (*dataplane.Encrypter, error)
	View   func() fsm.View
	// Append appends an event of this node.
	Append  func(context.Context, *eventpb.Event) (log.Result, error)
	Metrics interface {
		ObserveEncryption(states map[string]int)
		EncryptionFailed(reason string, packets uint64)
	}
	Logger *slog.Logger
}

// New returns the part that encrypts. Without a source of keys, it turns off what an earlier agent has set up.
func New(c Config) component.Component {
	if c.KeyFile == "" && !c.ByCertificate {
		return component.Task(c.end)
	}
	return &encryption{
		Config: c, savedKeysPath: filepath.Join(c.RunDir, "ipsec-keys"), wake: make(chan struct{}, 1), schedule: schedule{node: c.Node},
		foreign: index.Endpoints(func(e *fsm.Endpoint) bool { return e.Routed && e.Node == c.Node }),
	}
}

var _ interface {
	component.Starter
	component.Follower
	component.Repairer
	component.Checker
} = (*encryption)(nil)

type encryption struct {
	Config
	kernel               *dataplane.Encrypter // nil before Start
	keeper               ipsec.Keeper
	keyring              *keyring
	exemptTCP, exemptUDP []uint32
	scopeDue             time.Duration // since the boot; see announceWith
	savesPairs           bool          // the file of savedKeysPath is in memory
	// savedKeysPath is the path of a file with keys that are still in use but no longer in the key file. After a reboot
	// these keys are useless.
	savedKeysPath string
	wake          chan struct{}
	errors        map[string]uint64 // the kernel's error counters when last read

	keys  []ipsec.Key // keys of the last valid key file
	saved []byte

	foreign      *index.Index[fsm.Endpoint] // the containers that another network carries
	schedule     schedule
	stepped      fsm.View // the View of the last step
	peers        []ipsec.Peer
	mu           sync.Mutex
	summary      summary
	drifts       []datapath.Drift
	fileErr, err error
	distrusted   map[string]error
}

// Start sets up the kernel's IPsec, before the first packet can leave for another node.
func (e *encryption) Start(ctx context.Context) error {
	var err error
	e.exemptTCP, e.exemptUDP, err = ParsePorts(e.ExemptPorts)
	if err == nil {
		err = e.checkLink(ctx)
	}
	if slices.Contains(e.exemptUDP, uint32(e.Settings.Port)) {
		err = fmt.Errorf("encrypt-node-exempt-ports: %d/udp is varve's tunnel, which is always encrypted; leave it out", e.Settings.Port)
	}
	if err != nil {
		return fmt.Errorf("%w: %w", component.ErrConfig, err)
	}
	e.Settings.AcceptNodes = e.Nodes
	e.kernel, err = e.Kernel(e.Settings)
	if err != nil {
		return fmt.Errorf("%w: enable-ipsec: %w", component.ErrConfig, err)
	}
	e.keyring, e.savesPairs = newKeyring(e.Node, e.Credentials, time.Now), inMemory(e.RunDir)
	e.keeper = ipsec.Keeper{
		Name: e.Node, Kernel: e.kernel, Certificates: e.keyring, ByCertificate: e.ByCertificate,
		NewNonce: func() (nonce [16]byte) { _, _ = rand.Read(nonce[:]); return nonce },
	}
	if e.read(); e.fileErr != nil {
		return fmt.Errorf("%w: %w", component.ErrConfig, e.fileErr)
	}
	e.saved, err = os.ReadFile(e.savedKeysPath)
	if err == nil {
		for line := range strings.Lines(string(e.saved)) {
			if keys, err := ipsec.ParseKeys([]byte(line)); err == nil {
				e.keeper.Known = append(e.keeper.Known, keys...)
			}
			e.keyring.load(line)
		}
	}
	if replaces, err := e.replacesPolicies(ctx); replaces || err != nil {
		return err
	}
	if _, _, err := e.apply(ctx); err != nil {
		return fmt.Errorf("encryption: %w", err)
	}
	return nil
}

// replacesPolicies reports whether policies of IPsec, and not yet the programs, may encrypt the node's own packets.
// The policies must stay until the first round has attached the programs, or packets would leave in clear text.
func (e *encryption) replacesPolicies(ctx context.Context) (bool, error) {
	if !e.Nodes {
		return false, nil
	}
	rows, err := e.Seals.Rows(ctx)
	if err != nil {
		return false, fmt.Errorf("encryption: %w", err)
	}
	states, err := e.kernel.States(ctx)
	if err != nil {
		return false, fmt.Errorf("encryption: %w", err)
	}
	return len(states) > 0 && len(rows) == 0, nil
}

// inMemory reports whether files in a folder never reach a disk, other than by swap.
func inMemory(dir string) bool {
	var fs unix.Statfs_t
	return unix.Statfs(dir, &fs) == nil && (fs.Type == unix.TMPFS_MAGIC || fs.Type == unix.RAMFS_MAGIC)
}

// Close leaves the kernel's IPsec as it is.
func (e *encryption) Close() error {
	if e.kernel == nil {
		return nil
	}
	return e.kernel.Close()
}

// ReadKeys reads a key file. Its errors name the setting.
func ReadKeys(file string) ([]ipsec.Key, error) {
	text, err := input.ReadFile(file)
	if err != nil {
		return nil, fmt.Errorf("ipsec-key-file: %w", err)
	}
	keys, err := ipsec.ParseKeys(text)
	if err != nil {
		return nil, fmt.Errorf("ipsec-key-file: %s: %w", file, err)
	}
	return keys, nil
}

// read reads the key file. If the file is invalid, the old keys stay in use.
func (e *encryption) read() {
	if e.KeyFile == "" {
		return
	}
	keys, err := ReadKeys(e.KeyFile)
	if err == nil {
		e.keys = keys
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	if err != nil && e.fileErr == nil && e.keys != nil {
		e.Logger.Error("the key file is invalid; the old keys stay in use", "error", err)
	}
	e.fileErr = err
}

// Follow wakes the loop that updates the kernel for a new View.
func (e *encryption) Follow(context.Context, component.Enforced) {
	timing.Wake(e.wake)
}

func (e *encryption) Run(ctx context.Context) error {
	ticks := time.NewTicker(encryptionEvery)
	defer ticks.Stop()
	for {
		began := time.Now()
		err := e.step(ctx)
		e.schedule.stepped(e.stepped, e.inputs(e.stepped), len(e.peers), began)
		e.mu.Lock()
		if err != nil && e.err == nil && ctx.Err() == nil {
			e.Logger.Error("encryption to other nodes could not be set up; it is tried again", "error", err)
		}
		e.err = err
		e.mu.Unlock()
		for again := false; !again; {
			select {
			case <-ctx.Done():
				return nil
			case <-ticks.C:
				e.countErrors()
				e.read()
				e.keyring.refresh()
				view := e.View()
				again = e.schedule.due(view, e.inputs(view), time.Now()) || err != nil
			case <-e.wake:
				again = e.schedule.follow(e.View())
			}
		}
	}
}

func (e *encryption) inputs(view fsm.View) inputs {
	return inputs{e.keys, e.keyring.period(), e.scope(view), view.Position()}
}

// countErrors adds the packets that the kernel's IPsec has dropped since the last call to the metrics.
func (e *encryption) countErrors() {
	text, err := os.ReadFile("/proc/thread-self/net/xfrm_stat")
	if err != nil {
		return // a kernel without these counters
	}
	now := parseCounters(string(text))
	for name, n := range now {
		if before, known := e.errors[name]; known && n > before {
			e.Metrics.EncryptionFailed(name, n-before)
		}
	}
	e.errors = now
}

// parseCounters parses lines of the form "NAME NUMBER". It skips other lines.
func parseCounters(text string) map[string]uint64 {
	counters := map[string]uint64{}
	for line := range strings.Lines(text) {
		words := strings.Fields(line)
		if len(words) != 2 {
			continue
		}
		if n, err := strconv.ParseUint(words[1], 10, 64); err == nil {
			counters[words[0]] = n
		}
	}
	return counters
}

// step updates the kernel's IPsec from the log, and then announces in the log what this node can receive.
func (e *encryption) step(ctx context.Context) error {
	keys, scope, err := e.apply(ctx)
	if err != nil {
		return err
	}
	return e.announceWith(ctx, keys, scope)
}

// apply updates the kernel's IPsec from the log. It returns the keys to announce there, if any, and the node's scope.
func (e *encryption) apply(ctx context.Context) (*eventpb.NodeEncrypted, *eventpb.EncryptionScope, error) {
	// The file must not be older than the View. Otherwise a node would answer `encrypt rotate --now` with a
	// key that the operator has just removed, because it is no longer secret.
	e.stepped = e.View()
	e.read()
	e.keyring.begin()
	if slices.ContainsFunc(e.peers, e.hasStopped) { // before its policies go, or the programs would drop frames meanwhile
		if err := e.seal(ctx, e.stepped, e.scope(e.stepped), e.peers, system.SinceBoot()); err != nil {
			return nil, nil, err
		}
	}
	out, err := e.keeper.Step(ctx, e.stepped, e.keys, int64(system.SinceBoot()))
	scope := e.scope(e.stepped)
	if err == nil || out.Peers != nil { // if the kernel cannot encrypt, packets must not leave in clear text either
		err = errors.Join(err, e.seal(ctx, e.stepped, scope, out.Peers, system.SinceBoot()))
	}
	e.mu.Lock()
	e.distrusted = e.keyring.distrusted
	for _, what := range out.Changed {
		e.drifts = append(e.drifts, datapath.Drift{Kind: datapath.DriftEncryption, Object: "encryption", What: what, Err: err})
	}
	e.mu.Unlock()
	if err != nil {
		return nil, nil, err
	}
	e.peers = out.Peers
	if err := e.summarise(ctx); err != nil {
		return nil, nil, err
	}
	e.keyring.keep(e.keeper.Own())
	states := map[string]int{ipsec.Plain.String(): 0, ipsec.Waiting.String(): 0, ipsec.Encrypted.String(): 0}
	for _, p := range out.Peers {
		states[p.State.String()]++
	}
	e.Metrics.ObserveEncryption(states)
	return out.Announce, scope, e.save() // save the keys before others learn of them
}

// hasStopped reports whether a peer of the last step no longer encrypts.
func (e *encryption) hasStopped(p ipsec.Peer) bool {
	n, ok := e.stepped.Node(p.Name)
	return ok && p.State != ipsec.Plain && n.Encryption == nil
}

// save stores the keys in use for the next agent, until the next reboot.
func (e *encryption) save() error {
	var text []byte
	for _, k := range e.keeper.Known {
		text = append(append(text, k.Line()...), '\n')
	}
	if e.savesPairs {
		text = append(text, strings.Join(e.keyring.lines(), "")...)
	}
	if bytes.Equal(text, e.saved) {
		return nil
	}
	if err := durable.Replace(e.savedKeysPath, 0o600, func(w io.Writer) error { _, err := w.Write(text); return err }); err != nil {
		return fmt.Errorf("keys in use: %w", err)
	}
	e.saved = text
	return nil
}

// Repair returns what others have changed since the last call. Run has repaired it already.
func (e *encryption) Repair(context.Context) ([]datapath.Drift, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	out := e.drifts
	e.drifts = nil
	return out, nil
}
