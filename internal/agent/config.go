package agent

import (
	"context"

	"github.com/varve-net/varve/internal/agent/config"
	"github.com/varve-net/varve/internal/doctor"
	"github.com/varve-net/varve/internal/kit/part"
	"github.com/varve-net/varve/internal/nodes/join"
	"github.com/varve-net/varve/internal/x/socket"
)

// Config has the settings of an agent. [config.Config] describes each field.
type Config config.Config

// Parts of a [Config].
type (
	// Defaulted says which settings have their default because the user has not given them.
	Defaulted = config.Defaulted
	// Encryption has the settings for encrypting packets to other nodes.
	Encryption = config.Encryption
	// UI is an address for browsers.
	UI = config.UI
)

// The values of Config.DNSProxy say what runs the node's DNS proxy.
const (
	DNSProxyChild    = config.DNSProxyChild    // the agent starts the proxy, and restarts it when it ends
	DNSProxyExternal = config.DNSProxyExternal // another supervisor does, such as systemd
	DNSProxyOff      = config.DNSProxyOff      // there is no proxy; questions on ports with DNS rules are dropped
)

// The values of Config.BGPSpeaker say what starts the node's BGP speaker.
const (
	BGPSpeakerChild    = config.BGPSpeakerChild    // the agent
	BGPSpeakerExternal = config.BGPSpeakerExternal // another program, such as systemd
)

// ClusterAddressOff means that no other machine can connect to this node.
const ClusterAddressOff = config.ClusterAddressOff

// Default values of Config.
const (
	DefaultStateDir    = "/var/lib/varve"
	DefaultSocket      = socket.Default
	DefaultDNS         = config.DefaultDNS
	DefaultGroup       = "varve"
	DefaultReaderGroup = "varve-reader"
	DefaultBPFRoot     = config.DefaultBPFRoot
	DefaultCluster     = join.DefaultCluster
	DefaultVoters      = config.DefaultVoters
	DefaultTunnelPort  = config.DefaultTunnelPort

	DefaultClusterAddress = config.DefaultClusterAddress

	DefaultSnapshotThreshold = config.DefaultSnapshotThreshold
	DefaultDriftInterval     = config.DefaultDriftInterval
	DefaultCheckpointEvents  = config.DefaultCheckpointEvents
)

// DefaultKeyFile is where Kubernetes mounts the Secret with the IPsec keys.
const DefaultKeyFile = "/etc/ipsec/keys"

// DefaultMasqFile is the usual path of ip-masq-agent's configuration.
const DefaultMasqFile = "/etc/config/ip-masq-agent"

// DefaultHistoryMaxBytes means 10 GiB, or a tenth of the disk if that is less.
const DefaultHistoryMaxBytes = config.DefaultHistoryMaxBytes

// ErrConfig is returned by Run for an invalid setting. The message names the setting.
var ErrConfig = part.ErrConfig

// ErrNewSettings is returned by Run if the agent must be started again, with the settings that its file has now.
var ErrNewSettings = join.ErrNewSettings

// NodeMark returns the folder in which an agent with these settings has noted that the machine is a node, and a
// function that removes it. The folder is "" if there is none.
func (c Config) NodeMark() (folder string, remove func() error) {
	marks := config.Config(c).Marks()
	if marks == "" || !marks.Exists() {
		return "", nil
	}
	return string(marks), marks.Remove
}

// HostRecord returns the path of the file that says what the agent has changed on the host.
func HostRecord(stateDir string) string { return config.HostRecord(stateDir) }

// MachineNeeds returns what an agent with these settings needs of its machine, for `varve doctor`.
func (c Config) MachineNeeds() doctor.Config { return (*config.Config)(&c).MachineNeeds() }

// PlanStart returns how an agent with these settings would start, for `varve doctor`. It changes nothing.
func (c Config) PlanStart(ctx context.Context) (doctor.Start, error) {
	return config.Config(c).PlanStart(ctx)
}

// AllowCreate lets the agent with these settings create a cluster, for `varve cluster create`.
func (c Config) AllowCreate(ctx context.Context) error {
	return join.AllowCreate(ctx, config.Config(c).StartSettings(c.Node != ""))
}
