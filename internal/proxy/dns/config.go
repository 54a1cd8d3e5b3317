package dns

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"time"

	"github.com/varve-net/varve/internal/proxy/dns/wire"
)

// Config has the settings of a proxy. The names of flags are in brackets.
type Config struct {
	Cluster string
	Node    string
	Version string
	// StateDir holds the journal and the log of questions.
	StateDir string
	// Rules is the file that the agent writes.
	Rules string
	// PinDir is where the agent has pinned the maps.
	PinDir string

	// Port to listen on; 0: a free one. [tofqdns-proxy-port]
	Port uint16
	// MinTTL is the shortest time that an address is open. [tofqdns-min-ttl]
	MinTTL time.Duration
	// TTLGrace is how long an address stays open after its TTL. [tofqdns-ttl-grace-period]
	TTLGrace time.Duration
	// MaxAddresses is the limit for one name of one endpoint. Addresses with live connections stay open above
	// it. [tofqdns-endpoint-max-ip-per-hostname]
	MaxAddresses int
	// MaxEndpointAddresses is the limit for all names of one endpoint; 0: the default. Addresses with live
	// connections stay open above it. [tofqdns-endpoint-max-ip-total]
	MaxEndpointAddresses int
	// RejectCode is wire.Refused or wire.NXDomain. [tofqdns-dns-reject-response-code]
	RejectCode int
	// MaxDelay is how long opening the addresses of an answer may take. [tofqdns-proxy-response-max-delay]
	MaxDelay time.Duration
	// IdleGrace is how long an address stays open after its TTL and after the end of its last connection.
	// [tofqdns-idle-connection-grace-period]
	IdleGrace time.Duration
	// Compress answers that are too long for the client. [tofqdns-enable-dns-compression]
	Compress bool
	// Timeout is how long a server may take.
	Timeout time.Duration

	// TakeOver, if set, makes the running proxy hand over. It is called when this proxy can receive
	// questions.
	TakeOver func(ctx context.Context) error

	// CollectInterval is how often expired addresses are removed.
	CollectInterval time.Duration
	// LogBytes bounds the log of questions.
	LogBytes int64

	Logger *slog.Logger
}

// Default values of Config. They are those of Cilium, if it has the setting.
const (
	DefaultMaxAddresses    = 1000
	DefaultEndpointMax     = 16384
	DefaultMaxDelay        = 100 * time.Millisecond
	DefaultTimeout         = 10 * time.Second
	DefaultCollectInterval = 5 * time.Second
	DefaultLogBytes        = 64 << 20
	// DefaultTTLGrace covers clients that cache an address whatever its TTL is: Java for 30 s, browsers for a minute.
	DefaultTTLGrace = 90 * time.Second
)

// maxEndpointMax is the highest allowed MaxEndpointAddresses. An endpoint may exceed its limit by a quarter, and the
// log must still be able to store all its addresses.
const maxEndpointMax = 52_000

// ErrConfig is returned for a setting that cannot work. The message names it.
var ErrConfig = errors.New("configuration")

// normalize sets default values, and returns an error for invalid settings that names the flag.
func (c *Config) normalize() error {
	if c.Logger == nil {
		c.Logger = slog.Default()
	}
	if c.Timeout == 0 {
		c.Timeout = DefaultTimeout
	}
	if c.CollectInterval == 0 {
		c.CollectInterval = DefaultCollectInterval
	}
	if c.MaxEndpointAddresses == 0 {
		c.MaxEndpointAddresses = DefaultEndpointMax
	}
	if c.LogBytes == 0 {
		c.LogBytes = DefaultLogBytes
	}
	var errs []error
	for _, f := range []struct{ flag, value string }{
		{"state-dir", c.StateDir}, {"bpf-root", c.PinDir}, {"cluster-name", c.Cluster}, {"node-name", c.Node},
	} {
		if f.value == "" {
			errs = append(errs, fmt.Errorf("%s: empty", f.flag))
		}
	}
	if c.Rules == "" {
		c.Rules = filepath.Join(c.StateDir, "rules")
	}
	if c.MinTTL < 0 {
		errs = append(errs, fmt.Errorf("tofqdns-min-ttl: %s; give a number of seconds", c.MinTTL))
	}
	if c.TTLGrace < 0 {
		errs = append(errs, fmt.Errorf("tofqdns-ttl-grace-period: %s; give 0 or more", c.TTLGrace))
	}
	if c.MaxAddresses < 1 {
		errs = append(errs, fmt.Errorf("tofqdns-endpoint-max-ip-per-hostname: %d; give at least 1", c.MaxAddresses))
	}
	if c.MaxEndpointAddresses < 1 || c.MaxEndpointAddresses > maxEndpointMax {
		errs = append(errs, fmt.Errorf("tofqdns-endpoint-max-ip-total: %d; give 1 to %d", c.MaxEndpointAddresses, maxEndpointMax))
	}
	if c.MaxDelay <= 0 {
		errs = append(errs, fmt.Errorf("tofqdns-proxy-response-max-delay: %s; give more than 0", c.MaxDelay))
	}
	if c.IdleGrace < 0 {
		errs = append(errs, fmt.Errorf("tofqdns-idle-connection-grace-period: %s; give 0 or more", c.IdleGrace))
	}
	if c.RejectCode != wire.Refused && c.RejectCode != wire.NXDomain {
		errs = append(errs, fmt.Errorf("tofqdns-dns-reject-response-code: %d; give refused or nameError", c.RejectCode))
	}
	if len(errs) > 0 {
		return fmt.Errorf("%w: %w", ErrConfig, errors.Join(errs...))
	}
	return nil
}
