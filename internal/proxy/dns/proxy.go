package dns

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"

	"github.com/varve-net/varve/bpf"
	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/internal/proxy/dns/relay"
	"github.com/varve-net/varve/internal/proxy/link"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/log/journal"
)

// Proxy is the DNS proxy of a node.
type Proxy struct {
	cfg     Config
	maps    *bpf.Objects
	journal *journal.Journal
	rules   atomic.Pointer[rules]
	keeper  *keeper
	learner *learner
	relay   *relay.Relay
	log     *Log

	refusals refusals

	keeperCtx  context.Context // of the keeper's loops; at a handover it ends before the context of Run
	stopKeeper context.CancelFunc
	keeperDone chan struct{} // closed when the keeper's loops have ended

	loading sync.Mutex
	damaged bool // the journal was damaged

	relayRan atomic.Bool // the relay closes its sockets at the end of its Run
}

// Open opens the pinned maps, the journal and the sockets, and updates the map `fqdn` from the journal and
// the rules. The kernel already sends questions to the sockets before the journal is read. They wait there
// until Run, so they are late but not lost.
func Open(ctx context.Context, cfg Config, metrics prometheus.Registerer) (_ *Proxy, err error) {
	if err := cfg.normalize(); err != nil {
		return nil, err
	}
	p := &Proxy{cfg: cfg, refusals: refusals{counts: map[refusalKey]*refusal{}}, keeperDone: make(chan struct{})}
	p.keeperCtx, p.stopKeeper = context.WithCancel(context.WithoutCancel(ctx))
	defer func() {
		if err != nil {
			err = errors.Join(err, p.Close())
		}
	}()
	if err := os.MkdirAll(cfg.StateDir, 0o700); err != nil {
		return nil, fmt.Errorf("state directory: %w", err)
	}
	if p.maps, err = openMaps(ctx, &cfg); err != nil {
		return nil, err
	}
	met := NewMetrics(metrics)
	empty, err := compile(&link.Rules{Cluster: cfg.Cluster, Node: cfg.Node}, nil)
	if err != nil {
		return nil, err
	}
	p.rules.Store(empty)
	p.keeper = newKeeper(&p.cfg, p.maps, &p.rules, met)
	p.learner = &learner{keeper: p.keeper}
	seen := met.observer()
	p.relay, err = relay.New(ctx, relay.Config{
		Port: cfg.Port, Mark: abi.MarkFromProxy, RejectCode: cfg.RejectCode, Compress: cfg.Compress, MaxDelay: cfg.MaxDelay, Timeout: cfg.Timeout,
		SearchDomains: nodeSearchDomains(cfg.Logger),
		Policy:        newJudge(p.maps, &p.rules, &p.keeper.opened), Learner: p.learner, Logger: cfg.Logger, Exceeded: p.exceeded,
		DialMark: p.maps.ProxyMark,
		Observe: func(e *relay.Exchange) {
			seen.observe(e)
			p.log.add(e)
		},
	})
	if err != nil {
		return nil, err
	}
	p.keeper.flush = p.relay.Flush
	if cfg.TakeOver != nil {
		if err := cfg.TakeOver(ctx); err != nil {
			return nil, fmt.Errorf("take over from the DNS proxy that runs: %w", err)
		}
	}
	if err := p.announce(); err != nil {
		return nil, err
	}
	if p.journal, p.damaged, err = openJournal(journal.Config{Dir: filepath.Join(cfg.StateDir, "journal")}, cfg.Logger); err != nil {
		return nil, err
	}
	p.keeper.journal = p.journal
	// The folder of the layout is removed together with the map `fqdn`.
	pin := filepath.Join(cfg.PinDir, fmt.Sprintf("v%d", abi.Layout), "dns_backlog")
	if p.keeper.backlog, err = OpenBacklog(p.journal, pin, p.damaged, cfg.Logger); err != nil {
		return nil, err
	}
	if p.log, err = OpenLog(filepath.Join(cfg.StateDir, "log"), cfg.LogBytes); err != nil {
		return nil, err
	}
	p.log.lost, p.log.exceeded = met.logLost, p.logEntriesDropped
	if err := p.restore(); err != nil {
		return nil, err
	}
	p.keeper.backlog.Resume()
	return p, nil
}

// openJournal opens the journal. If it is damaged, it keeps all records that can be read. Containers have to
// ask again for the lost names, which needs a running proxy.
func openJournal(c journal.Config, logger *slog.Logger) (j *journal.Journal, damaged bool, err error) {
	j, err = journal.Open(c)
	if !errors.Is(err, journal.ErrDamaged) {
		return j, false, err
	}
	kept, salvaged := journal.Salvage(c)
	if salvaged != nil {
		return nil, true, errors.Join(err, salvaged)
	}
	logger.Error("the journal of DNS answers was damaged: all readable records are kept, and containers have to ask again for the others",
		"error", err, "records_kept", kept, "damaged_files", c.Dir+".damaged")
	j, err = journal.Open(c)
	return j, true, err
}

// closeRelay closes the sockets if the proxy does not reach Run.
func (p *Proxy) closeRelay() error {
	if p.relay == nil || p.relayRan.Swap(true) {
		return nil
	}
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	return p.relay.Run(ctx)
}

// restore reads the journal and the rules, and updates the kernel's map. If something is damaged or does not
// fit, it is left out and logged, because it is more important that the proxy starts.
func (p *Proxy) restore() error {
	raw, err := link.ReadRules(p.cfg.Rules)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		p.cfg.Logger.Info("there are no rules yet: all questions are refused until the agent has written them", "file", p.cfg.Rules)
	case errors.Is(err, link.ErrDamaged):
		p.cfg.Logger.Error("all questions are refused until the agent has written the rules again", "error", err)
	case err != nil:
		return err
	default:
		if err := p.checkNode(raw); err != nil {
			return err
		}
		r, err := compile(raw, nil)
		if err != nil {
			return err
		}
		p.rules.Store(r)
		p.openEndpointSockets(context.Background(), raw)
	}
	seed, err := readSeed(p.seedPath())
	if errors.Is(err, errSeed) {
		p.cfg.Logger.Error("an old file with DNS names is damaged; containers have to ask for these names again", "error", err)
	} else if err != nil {
		return err
	}
	rows, err := p.keeper.rows(context.Background())
	if err != nil {
		return err
	}
	p.keeper.journalLost = len(rows) > 0 && (p.damaged || p.keeper.backlog.Last() == 0)
	if err := p.keeper.restore(seed); err != nil {
		return err
	}
	p.keeper.adoptExpiries(rows)
	p.keeper.markOpen()
	if err := p.keeper.fit(context.Background()); err != nil {
		p.cfg.Logger.Error("there is not enough room for all known DNS names", "error", err)
	}
	if raw == nil {
		return nil // without rules, it is unknown which rows are wrong
	}
	written, err := p.keeper.repair(context.Background())
	if err != nil {
		p.cfg.Logger.Error("some addresses could not be opened; containers have to ask for their names again", "error", err)
	}
	if written != nil {
		p.cfg.Logger.Info("DNS names restored", "names", p.keeper.memory.names, "addresses", p.keeper.memory.addresses, "rows_written", written.count, "last", p.keeper.backlog.Last())
	}
	return nil
}

// openMaps waits until the maps exist. At a node's first start, the agent still has to make them.
func openMaps(ctx context.Context, cfg *Config) (*bpf.Objects, error) {
	for told := false; ; {
		maps, err := bpf.OpenPinned(cfg.PinDir)
		if !errors.Is(err, fs.ErrNotExist) {
			return maps, err
		}
		if !told {
			cfg.Logger.Info("waiting for the agent to pin its maps; if it is from before the last release, upgrade it",
				"dir", cfg.PinDir, "error", err)
			told = true
		}
		if !timing.Sleep(ctx, 200*time.Millisecond) {
			return nil, err
		}
	}
}

// announce writes the proxy's ports to the map `proxy`, for the BPF programs.
func (p *Proxy) announce() error {
	var v abi.Proxy
	if err := p.maps.Proxy.Lookup(uint32(0), &v); err != nil { // keep the other fields, which belong to the proxy for requests
		return fmt.Errorf("map proxy: %w", err)
	}
	binary.BigEndian.PutUint16(v.PortBE[:], p.relay.Port())
	binary.BigEndian.PutUint16(v.OwnPortBE[:], p.relay.OwnPort())
	if err := p.maps.Proxy.Put(uint32(0), &v); err != nil {
		return fmt.Errorf("map proxy: %w", err)
	}
	p.cfg.Logger.Info("DNS proxy listens", "port", p.relay.Port(), "own_port", p.relay.OwnPort())
	return nil
}

// Log returns the log of questions.
func (p *Proxy) Log() *Log { return p.log }

// Health returns why new answers are refused, or nil.
func (p *Proxy) Health() error { return p.keeper.backlog.Err() }

// Run answers questions until ctx ends.
func (p *Proxy) Run(ctx context.Context) error {
	p.relayRan.Store(true)
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return p.relay.Run(ctx) })
	g.Go(func() error {
		defer close(p.keeperDone)
		defer context.AfterFunc(ctx, p.stopKeeper)()
		keepers, keeping := errgroup.WithContext(p.keeperCtx)
		keepers.Go(func() error { return p.keeper.run(keeping) })
		keepers.Go(func() error { return p.keeper.runCollector(keeping) })
		return keepers.Wait()
	})
	g.Go(func() error { return p.log.Run(ctx) })
	g.Go(func() error { return p.watchOverflow(ctx) })
	return g.Wait()
}

// Close closes everything that Open has opened. Call it after Run has returned, or in place of Run. The maps do not
// change, so open addresses stay open.
func (p *Proxy) Close() error {
	errs := []error{p.closeRelay()}
	p.stopKeeper()
	if p.log != nil {
		errs = append(errs, p.log.Close())
	}
	if p.journal != nil && p.learner.successor() == nil {
		if b := p.keeper.backlog; b != nil {
			_ = b.Flush() // it logs a failure, and the next proxy tries again
			errs = append(errs, b.Close())
		}
		errs = append(errs, p.journal.Close())
	}
	if p.maps != nil {
		errs = append(errs, p.maps.Close())
	}
	return errors.Join(errs...)
}
