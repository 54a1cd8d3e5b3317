package agent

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

	"github.com/varve-net/varve/dataplane"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/durable"
	"github.com/varve-net/varve/internal/input"
	"github.com/varve-net/varve/internal/timing"
	"github.com/varve-net/varve/ipsec"
	"github.com/varve-net/varve/log/eventpb"
)

// Encryption has the settings for encrypting packets to other nodes.
type Encryption struct {
	// KeyFile is the file with the keys that all nodes share (package ipsec).
	KeyFile string
	// Strict drops packets to and from other nodes that are in clear text.
	Strict bool
	// Nodes also encrypts packets between the nodes themselves.
	Nodes bool
}

// DefaultKeyFile is where Kubernetes mounts the Secret with the IPsec keys.
const DefaultKeyFile = "/etc/ipsec/keys"

// encryptionEvery is how often the key file is read and the kernel's IPsec checked.
const encryptionEvery = 2 * time.Second

// encryption sets up the kernel's IPsec according to the log and the key file, and announces in the log which
// keys this node can receive.
type encryption struct {
	cfg      *Config
	view     func() fsm.View
	announce func(context.Context, *eventpb.NodeEncrypted) error
	keeper   ipsec.Keeper
	// savedKeysPath is the path of a file with keys that are still in use but no longer in the key file. The file is beside
	// the socket, so a reboot deletes it. After a reboot these keys are useless.
	savedKeysPath string
	wake          chan struct{}
	report        func(states map[string]int)
	failed        func(reason string, packets uint64)
	errors        map[string]uint64 // the kernel's error counters when last read
	logger        *slog.Logger

	keys  []ipsec.Key // keys of the last valid key file
	saved []byte

	stepped      fsm.View // the View of the last step
	mu           sync.Mutex
	peers        []ipsec.Peer
	drifts       []dataplane.Drift
	fileErr, err error
}

// newEncryption sets up the kernel's IPsec, before the first packet can leave for another node.
func (n *node) newEncryption(ctx context.Context) (*encryption, error) {
	kernel, err := n.kernel.Encrypter(dataplane.Encryption{
		Port: uint16(n.TunnelPort), Strict: n.Encryption.Strict, Nodes: n.Encryption.Nodes, ClusterPort: n.clusterPort(),
	})
	if err != nil {
		return nil, fmt.Errorf("%w: enable-ipsec: %w", ErrConfig, err)
	}
	n.onClose(kernel.Close)
	e := &encryption{
		cfg: n.Config, view: n.log.View, announce: n.announceEncryption, savedKeysPath: filepath.Join(filepath.Dir(n.Socket), "ipsec-keys"),
		wake: make(chan struct{}, 1), report: n.met.ObserveEncryption, failed: n.met.EncryptionFailed, logger: n.Logger,
		keeper: ipsec.Keeper{Name: n.Node, Kernel: kernel, NewNonce: func() (nonce [16]byte) { _, _ = rand.Read(nonce[:]); return nonce }},
	}
	if e.read(); e.fileErr != nil {
		return nil, fmt.Errorf("%w: %w", ErrConfig, e.fileErr)
	}
	if e.saved, err = os.ReadFile(e.savedKeysPath); err == nil {
		for line := range strings.Lines(string(e.saved)) {
			if keys, err := ipsec.ParseKeys([]byte(line)); err == nil {
				e.keeper.Known = append(e.keeper.Known, keys...)
			}
		}
	}
	if _, err := e.apply(ctx); err != nil {
		return nil, fmt.Errorf("encryption: %w", err)
	}
	return e, nil
}

func readKeys(file string) ([]ipsec.Key, error) {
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
	keys, err := readKeys(e.cfg.Encryption.KeyFile)
	if err == nil {
		e.keys = keys
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	if err != nil && e.fileErr == nil && e.keys != nil {
		e.logger.Error("the key file is invalid; the old keys stay in use", "error", err)
	}
	e.fileErr = err
}

// follow wakes the loop that updates the kernel for a new View.
func (e *encryption) follow() {
	if e == nil {
		return
	}
	select {
	case e.wake <- struct{}{}:
	default:
	}
}

func (e *encryption) run(ctx context.Context) {
	ticks := time.NewTicker(encryptionEvery)
	defer ticks.Stop()
	for {
		err := e.step(ctx)
		e.mu.Lock()
		if err != nil && e.err == nil && ctx.Err() == nil {
			e.logger.Error("encryption to other nodes could not be set up; it is tried again", "error", err)
		}
		e.err = err
		e.mu.Unlock()
		for again := false; !again; {
			select {
			case <-ctx.Done():
				return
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
	return e.view().MayDiffer(e.stepped, fsm.ChangeNode)
}

// countErrors adds the packets that the kernel's IPsec has dropped since the last call to the metrics.
func (e *encryption) countErrors() {
	text, err := os.ReadFile("/proc/thread-self/net/xfrm_stat")
	if err != nil {
		return // a kernel without these counters
	}
	now := map[string]uint64{}
	for line := range strings.Lines(string(text)) {
		words := strings.Fields(line)
		if len(words) != 2 {
			continue
		}
		n, err := strconv.ParseUint(words[1], 10, 64)
		if err != nil {
			continue
		}
		now[words[0]] = n
		if before, known := e.errors[words[0]]; known && n > before {
			e.failed(words[0], n-before)
		}
	}
	e.errors = now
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
	e.stepped = e.view()
	e.read()
	out, err := e.keeper.Step(ctx, e.stepped, e.keys, int64(sinceBoot()))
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
	e.report(states)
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

// drifted returns what others have changed since the last call.
func (e *encryption) drifted() []dataplane.Drift {
	if e == nil {
		return nil
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	out := e.drifts
	e.drifts = nil
	return out
}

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
		if e.cfg.Encryption.Strict {
			what = "not at all"
		}
		err = errors.Join(err, fmt.Errorf("packets go %s to %s; see `varve encrypt status`", what, strings.Join(plain, ", ")))
	}
	return fmt.Sprintf("IPsec to %d addresses of other nodes", encrypted), err
}

// endEncryption turns off the encryption that an earlier agent with --enable-ipsec has set up. First this
// node sends in clear text, then it tells others in the log to do the same, and last it stops accepting
// encrypted packets.
func (n *node) endEncryption(ctx context.Context) {
	end := func() error {
		me, ok := n.log.View().Node(n.Node)
		said := ok && me.Encryption != nil
		var accept dataplane.Encryption
		if said { // others still send encrypted packets
			accept = dataplane.Encryption{Port: uint16(n.TunnelPort), Nodes: true}
		}
		kernel, err := n.kernel.Encrypter(accept)
		if err != nil { // then there is no IPsec, and nothing to turn off
			kernel = nil
		} else {
			defer kernel.Close()
			if _, err := kernel.Direct(ctx, nil); err != nil {
				return err
			}
		}
		if said {
			if err := n.announceEncryption(ctx, &eventpb.NodeEncrypted{Name: n.Node}); err != nil || !timing.Sleep(ctx, encryptionEnds) {
				return err
			}
		}
		if kernel == nil {
			return nil
		}
		return kernel.End(ctx)
	}
	for err := end(); err != nil; err = end() {
		n.Logger.Warn("encryption could not be turned off; it is tried again", "error", err)
		if !timing.Sleep(ctx, retryInterval) {
			return
		}
	}
}

// encryptionEnds is how long this node still accepts encrypted packets after it has announced the end of encryption.
const encryptionEnds = 10 * time.Second

// announceEncryption announces in the log what this node can receive.
func (n *node) announceEncryption(ctx context.Context, what *eventpb.NodeEncrypted) error {
	if _, err := n.append(ctx, &eventpb.Event{Payload: &eventpb.Event_NodeEncrypted{NodeEncrypted: what}}); err != nil {
		return fmt.Errorf("tell others what this node can receive: %w", err)
	}
	return nil
}
