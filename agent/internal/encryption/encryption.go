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
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/varve-net/varve/agent/internal/part"
	"github.com/varve-net/varve/dataplane"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/durable"
	"github.com/varve-net/varve/internal/input"
	"github.com/varve-net/varve/internal/system"
	"github.com/varve-net/varve/internal/timing"
	"github.com/varve-net/varve/ipsec"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// encryptionEvery is how often the key file is read and the kernel's IPsec checked.
const encryptionEvery = 2 * time.Second

// Config has the settings of a node for encryption.
type Config struct {
	Node string
	// KeyFile has the keys that all nodes share; empty: the node does not encrypt.
	KeyFile string
	// Settings are those of the kernel. Without KeyFile, only Port counts.
	Settings dataplane.Encryption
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

// New returns the part that encrypts. Without a key file, it turns off what an earlier agent has set up.
func New(c Config) part.Part {
	if c.KeyFile == "" {
		return part.Task(c.end)
	}
	return &encryption{Config: c, savedKeysPath: filepath.Join(c.RunDir, "ipsec-keys"), wake: make(chan struct{}, 1)}
}

var _ interface {
	part.Starter
	part.Follower
	part.Repairer
	part.Checker
} = (*encryption)(nil)

type encryption struct {
	Config
	kernel *dataplane.Encrypter // nil before Start
	keeper ipsec.Keeper
	// savedKeysPath is the path of a file with keys that are still in use but no longer in the key file. After a reboot
	// these keys are useless.
	savedKeysPath string
	wake          chan struct{}
	errors        map[string]uint64 // the kernel's error counters when last read

	keys  []ipsec.Key // keys of the last valid key file
	saved []byte

	stepped      fsm.View // the View of the last step
	mu           sync.Mutex
	peers        []ipsec.Peer
	drifts       []dataplane.Drift
	fileErr, err error
}

// Start sets up the kernel's IPsec, before the first packet can leave for another node.
func (e *encryption) Start(ctx context.Context) error {
	kernel, err := e.Kernel(e.Settings)
	if err != nil {
		return fmt.Errorf("%w: enable-ipsec: %w", part.ErrConfig, err)
	}
	e.kernel = kernel
	e.keeper = ipsec.Keeper{Name: e.Node, Kernel: kernel, NewNonce: func() (nonce [16]byte) { _, _ = rand.Read(nonce[:]); return nonce }}
	if e.read(); e.fileErr != nil {
		return fmt.Errorf("%w: %w", part.ErrConfig, e.fileErr)
	}
	if e.saved, err = os.ReadFile(e.savedKeysPath); err == nil {
		for line := range strings.Lines(string(e.saved)) {
			if keys, err := ipsec.ParseKeys([]byte(line)); err == nil {
				e.keeper.Known = append(e.keeper.Known, keys...)
			}
		}
	}
	if _, err := e.apply(ctx); err != nil {
		return fmt.Errorf("encryption: %w", err)
	}
	return nil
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
func (e *encryption) Follow(context.Context, part.InForce) {
	timing.Wake(e.wake)
}

func (e *encryption) Run(ctx context.Context) error {
	ticks := time.NewTicker(encryptionEvery)
	defer ticks.Stop()
	for {
		err := e.step(ctx)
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
				again = true
			case <-e.wake:
				again = e.nodesChanged()
			}
		}
	}
}

// nodesChanged returns whether nodes have changed since the last step.
func (e *encryption) nodesChanged() bool {
	return e.View().MayDiffer(e.stepped, fsm.ChangeNode)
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
	announce, err := e.apply(ctx)
	if err != nil || announce == nil {
		return err
	}
	return e.announce(ctx, announce)
}

// apply updates the kernel's IPsec from the log, and returns what to announce there.
func (e *encryption) apply(ctx context.Context) (*eventpb.NodeEncrypted, error) {
	// The file must not be older than the View. Otherwise a node would answer `encrypt rotate --now` with a
	// key that the operator has just removed, because it is no longer secret.
	e.stepped = e.View()
	e.read()
	out, err := e.keeper.Step(ctx, e.stepped, e.keys, int64(system.SinceBoot()))
	e.mu.Lock()
	for _, what := range out.Changed {
		e.drifts = append(e.drifts, dataplane.Drift{Kind: dataplane.DriftEncryption, Object: "encryption", What: what, Err: err})
	}
	if err == nil {
		e.peers = out.Peers
	}
	e.mu.Unlock()
	if err != nil {
		return nil, err
	}
	states := map[string]int{ipsec.Plain.String(): 0, ipsec.Waiting.String(): 0, ipsec.Encrypted.String(): 0}
	for _, p := range out.Peers {
		states[p.State.String()]++
	}
	e.Metrics.ObserveEncryption(states)
	return out.Announce, e.save() // save the keys before others learn of them
}

// save stores the keys in use for the next agent, until the next reboot.
func (e *encryption) save() error {
	var text []byte
	for _, k := range e.keeper.Known {
		text = append(append(text, k.Line()...), '\n')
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
func (e *encryption) Repair(context.Context) ([]dataplane.Drift, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	out := e.drifts
	e.drifts = nil
	return out, nil
}

func (e *encryption) Checks() []part.Check { return []part.Check{{Name: "encryption", Run: e.check}} }

func (e *encryption) check(context.Context) (string, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	var plain, waiting []string
	encrypted := 0
	for _, p := range e.peers {
		switch p.State {
		case ipsec.Encrypted:
			encrypted++
		case ipsec.Waiting:
			waiting = append(waiting, p.Name)
		default:
			plain = append(plain, p.Name)
		}
	}
	err := errors.Join(e.fileErr, e.err)
	if len(waiting) > 0 {
		err = errors.Join(err, fmt.Errorf("nothing is sent to %s until it can receive encrypted packets again", strings.Join(waiting, ", ")))
	}
	if len(plain) > 0 {
		what := "in clear text"
		if e.Settings.Strict {
			what = "not at all"
		}
		err = errors.Join(err, fmt.Errorf("packets go %s to %s; see `varve encrypt status`", what, strings.Join(plain, ", ")))
	}
	return fmt.Sprintf("IPsec to %d addresses of other nodes", encrypted), err
}
