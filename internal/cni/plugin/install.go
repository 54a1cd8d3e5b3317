package plugin

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/varve-net/varve/internal/x/cniconf"
	"github.com/varve-net/varve/internal/x/durable"
	"github.com/varve-net/varve/internal/x/timing"
)

// Default folders for plugins and configurations, the same as in the specification and in all runtimes.
const (
	DefaultConfDir = "/etc/cni/net.d"
	DefaultBinDir  = "/opt/cni/bin"
	// DefaultVersion is a version that all runtimes in use support. Runtimes ask for the plugin's STATUS only
	// with 1.1.0, but containerd 1.6, which is in Debian 12, refuses that version.
	DefaultVersion = "1.0.0"
)

const (
	// network is the name of the network in the configuration. Runtimes store their results under it.
	network = cniconf.Network
	// confFile is the configuration's file name. It sorts before others, since a runtime uses the first file.
	confFile = cniconf.File
	// backupSuffix is added to the name of another network's configuration, so that runtimes ignore it.
	backupSuffix = ".varve_bak"
	// watchInterval is how often Run checks the files, and looks for new configurations of other networks.
	watchInterval = 5 * time.Second
)

// Installer installs the plugin and its configuration for a node's container runtime.
type Installer struct {
	ConfDir, BinDir string
	Socket          string // path of the agent's socket on the host
	Version         string // version of the CNI specification for the configuration
	// Exclusive renames the configurations of other networks, also those that appear later. Without it, plugins that
	// others add to varve's configuration stay.
	Exclusive bool
	// With Chaining, another plugin connects the containers, and varve only applies policy. The
	// configurations of others then stay.
	Chaining cniconf.Chaining
	// Routed says, for ChainVeth, that other nodes can reach the containers' own addresses.
	Routed bool
	Logger *slog.Logger

	portmap os.FileInfo // file of the portmap plugin that was found to support Version, or nil
}

// Run installs plugin and configuration when the node is ready for containers, and repairs them until ctx
// ends. It does not remove them at the end. Otherwise the runtime would report the node as broken whenever
// the agent restarts.
func (p *Installer) Run(ctx context.Context) {
	said := ""
	for range timing.Every(ctx, watchInterval) {
		err := p.install()
		if err != nil && err.Error() != said {
			p.Logger.Error("container runtimes may not find the CNI plugin", "error", err)
		}
		if said = ""; err != nil {
			said = err.Error()
		}
	}
}

// install brings both folders up to date. It writes only files that differ.
func (p *Installer) install() error {
	if err := errors.Join(p.installPlugin(Plugin), p.installLoopback()); err != nil {
		return fmt.Errorf("plugin: %w", err)
	}
	chained := p.Chaining != "" && p.Chaining != cniconf.ChainNone
	write := p.conf
	if chained {
		write = p.chain
	}
	conf, err := write()
	if err != nil {
		return err
	}
	err = p.writeConf(confFile, conf)
	if err != nil {
		return err
	}
	if (p.Exclusive || chained) && p.hasCilium() {
		err = p.writeConf(cniconf.EarlyFile, conf)
	} else {
		err = removeIfExists(filepath.Join(p.ConfDir, cniconf.EarlyFile))
	}
	if err != nil {
		return err
	}
	if !p.Exclusive || chained {
		return nil
	}
	others, err := confs(p.ConfDir)
	for _, other := range others {
		if rename := setAside(other); rename != nil {
			err = errors.Join(err, rename)
			continue
		}
		p.Logger.Info("renamed another network's configuration", "file", other, "to", other+backupSuffix)
	}
	return err
}

// writeConf writes the configuration to a file of ConfDir, unless the file has it already.
func (p *Installer) writeConf(name string, conf []byte) error {
	path := filepath.Join(p.ConfDir, name)
	old, err := os.ReadFile(path)
	if !p.Exclusive {
		conf = keepAppended(conf, old)
	}
	if err == nil && bytes.Equal(old, conf) {
		return nil
	}
	if err := os.MkdirAll(p.ConfDir, 0o755); err != nil {
		return err
	}
	if err := durable.Replace(path, 0o644, func(w io.Writer) error { _, err := w.Write(conf); return err }); err != nil {
		return err
	}
	p.Logger.Info("installed the CNI configuration for container runtimes", "configuration", path)
	return nil
}

// hasCilium reports whether ConfDir has Cilium's configuration. A renamed one counts, because Cilium writes the file
// again at each start. Runtimes must not use it until the next rename.
func (p *Installer) hasCilium() bool {
	return slices.ContainsFunc([]string{cniconf.CiliumFile, cniconf.CiliumFile + backupSuffix}, func(name string) bool {
		_, err := os.Stat(filepath.Join(p.ConfDir, name))
		return err == nil
	})
}

func removeIfExists(path string) error {
	err := os.Remove(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// setAside renames another network's configuration. If an earlier one with other content has the new name, that
// one is kept too, under a name that is made from its content.
func setAside(path string) error {
	aside := path + backupSuffix
	if earlier, err := os.ReadFile(aside); err == nil {
		if now, err := os.ReadFile(path); err != nil || !bytes.Equal(now, earlier) {
			if err := os.Rename(aside, fmt.Sprintf("%s.%.4x", aside, sha256.Sum256(earlier))); err != nil {
				return err
			}
		}
	}
	return os.Rename(path, aside)
}

// installPlugin copies the plugin from this program's folder. If there is none, it copies this program, which
// works as the plugin under that name, but starts more slowly.
func (p *Installer) installPlugin(name string) error {
	path := filepath.Join(p.BinDir, name)
	from, err := p.openPlugin()
	if err != nil {
		return err
	}
	defer from.Close()
	self, err := from.Stat()
	if err != nil {
		return err
	}
	if there, err := os.Stat(path); err == nil && there.Size() == self.Size() && there.ModTime().Equal(self.ModTime()) {
		return nil
	}
	if err := os.MkdirAll(p.BinDir, 0o755); err != nil {
		return err
	}
	// The new file replaces the old one in one step, since a runtime may start the plugin at any time.
	if err := durable.Replace(path, 0o755, func(w io.Writer) error { _, err := io.Copy(w, from); return err }); err != nil {
		return err
	}
	return os.Chtimes(path, time.Time{}, self.ModTime())
}

func (p *Installer) openPlugin() (*os.File, error) {
	const self = "/proc/self/exe"
	if program, err := os.Readlink(self); err == nil && filepath.Dir(program) != filepath.Clean(p.BinDir) {
		if beside, err := os.Open(filepath.Join(filepath.Dir(program), Plugin)); err == nil {
			return beside, nil
		}
	}
	return os.Open(self)
}

// portmap is the standard CNI plugin for published ports.
const portmap = "portmap"

// distroPluginDirs are the folders where distributions install the standard plugins. Some runtimes do not look there.
var distroPluginDirs = []string{"/usr/lib/cni", "/usr/libexec/cni"}

// findPortmap tells whether runtimes find a portmap plugin that supports the configuration's version. If the
// plugin is in a folder where runtimes may not look, findPortmap makes a link to it in BinDir.
func (p *Installer) findPortmap() bool {
	path := filepath.Join(p.BinDir, portmap)
	if _, err := os.Stat(path); err == nil {
		return p.supportsVersion(path)
	}
	for _, dir := range distroPluginDirs {
		if p.supportsVersion(filepath.Join(dir, portmap)) {
			if to, err := os.Readlink(path); err == nil && slices.Contains(distroPluginDirs, filepath.Dir(to)) {
				_ = os.Remove(path) // a broken link that an Installer has made
			}
			return os.Symlink(filepath.Join(dir, portmap), path) == nil
		}
	}
	return false
}

// supportsVersion asks a plugin whether it supports the configuration's version.
func (p *Installer) supportsVersion(plugin string) bool {
	is, err := os.Stat(plugin)
	if err != nil {
		return false
	}
	if p.portmap != nil && os.SameFile(is, p.portmap) && is.ModTime().Equal(p.portmap.ModTime()) {
		return true
	}
	ctx, cancel := context.WithTimeout(context.Background(), watchInterval)
	defer cancel()
	ask := exec.CommandContext(ctx, plugin)
	ask.Env = []string{"CNI_COMMAND=VERSION"}
	ask.Stdin = strings.NewReader(`{"cniVersion": "` + p.Version + `"}`)
	out, err := ask.Output()
	if errors.Is(err, fs.ErrNotExist) {
		// The plugin exists but does not start, since the agent is in a container without the plugin's
		// libraries. Runtimes are on the host and can start it. All portmap plugins in use support the
		// default version.
		return p.Version == DefaultVersion
	}
	var speaks struct{ SupportedVersions []string }
	if err != nil || json.Unmarshal(out, &speaks) != nil || !slices.Contains(speaks.SupportedVersions, p.Version) {
		return false
	}
	p.portmap = is
	return true
}

// conf returns the configuration. After varve's plugin it has portmap, if the node has that plugin. Otherwise
// varve's plugin gets the host ports.
func (p *Installer) conf() ([]byte, error) {
	type plugin struct {
		Type         string          `json:"type"`
		Socket       string          `json:"socket,omitempty"`
		Capabilities map[string]bool `json:"capabilities"`
	}
	plugins := []plugin{{Plugin, p.Socket, map[string]bool{"ips": true, "bandwidth": true}}}
	if p.findPortmap() {
		plugins = append(plugins, plugin{Type: portmap, Capabilities: map[string]bool{"portMappings": true}})
	} else {
		plugins[0].Capabilities["portMappings"] = true
	}
	conf, err := json.MarshalIndent(struct {
		Version string   `json:"cniVersion"`
		Name    string   `json:"name"`
		Plugins []plugin `json:"plugins"`
	}{p.Version, network, plugins}, "", "  ")
	return append(conf, '\n'), err
}

// chain returns the configuration of another network, with varve's plugin added at the end.
func (p *Installer) chain() ([]byte, error) {
	aside, err := renamedConfs(p.ConfDir) // by an agent that did not chain
	for _, file := range aside {
		err = errors.Join(err, file.Remove())
	}
	if err != nil {
		return nil, err
	}
	others, err := confs(p.ConfDir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	for _, path := range others {
		text, err := os.ReadFile(path)
		if err != nil {
			return nil, err
		}
		conf, err := p.appendPlugin(text)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", path, err)
		}
		if conf != nil {
			return conf, nil
		}
	}
	what := "another network"
	if p.Chaining == cniconf.ChainFlannel {
		what = "flannel"
	}
	return nil, fmt.Errorf("cni-chaining-mode %s: %s has no configuration of %s yet; the agent will look again", p.Chaining, p.ConfDir, what)
}

// appendPlugin adds varve's plugin at the end of a configuration. It returns nil if the configuration does not fit
// the kind of chaining.
func (p *Installer) appendPlugin(text []byte) ([]byte, error) {
	var conf map[string]json.RawMessage
	if err := json.Unmarshal(text, &conf); err != nil {
		return nil, err
	}
	var plugins []json.RawMessage
	if conf["plugins"] == nil { // the file has a single plugin instead of a list
		plugins = []json.RawMessage{text}
		conf = map[string]json.RawMessage{"cniVersion": conf["cniVersion"], "name": conf["name"]}
	} else if err := json.Unmarshal(conf["plugins"], &plugins); err != nil {
		return nil, fmt.Errorf("plugins: %w", err)
	}
	flannel := false
	for _, raw := range plugins {
		var plugin struct{ Type string }
		if err := json.Unmarshal(raw, &plugin); err != nil {
			return nil, fmt.Errorf("plugins: %w", err)
		}
		if plugin.Type == Plugin {
			return nil, nil
		}
		flannel = flannel || plugin.Type == "flannel"
	}
	if p.Chaining == cniconf.ChainFlannel && !flannel || len(plugins) == 0 {
		return nil, nil
	}
	own, err := json.Marshal(map[string]any{"type": Plugin, "socket": p.Socket, "routed": p.Routed || flannel})
	if err != nil {
		return nil, err
	}
	if conf["plugins"], err = json.Marshal(append(plugins, own)); err != nil {
		return nil, err
	}
	out, err := json.MarshalIndent(conf, "", "  ")
	return append(out, '\n'), err
}

// confs returns the configurations of other networks in a folder, in the order in which runtimes use them. Multus is
// no network: it calls the first of the others, so it must neither be renamed nor become a part of varve's chain.
func confs(dir string) (found []string, err error) {
	others, err := cniconf.Others(dir)
	for _, c := range others {
		if !c.IsMultus() {
			found = append(found, c.Path)
		}
	}
	return found, err
}

// Leftover is a file to clean up: one that an Installer has installed or renamed, or a runtime's file that names the
// plugin.
type Leftover struct {
	Path string
	What string // what Remove does
	// Remove deletes the file, or gives it back its old name.
	Remove func() error
}

// Leftovers finds the files to clean up, in an Installer's folders and in the runtimes' cacheDir.
func Leftovers(confDir, binDir, cacheDir, socket string) (found []Leftover, err error) {
	if found, err = cachedConfigs(cacheDir, socket); err != nil {
		return nil, err
	}
	own := []string{filepath.Join(confDir, cniconf.EarlyFile), filepath.Join(confDir, confFile), filepath.Join(binDir, Plugin)}
	for _, path := range own {
		if _, err := os.Stat(path); err == nil {
			found = append(found, Leftover{path, "remove: runtimes then do not use varve any more", func() error { return os.Remove(path) }})
		}
	}
	if path := filepath.Join(binDir, Loopback); isOurProgram(path) {
		found = append(found, Leftover{path, "remove: a copy of varve's plugin", func() error { return os.Remove(path) }})
	}
	link := filepath.Join(binDir, portmap)
	if to, err := os.Readlink(link); err == nil && slices.Contains(distroPluginDirs, filepath.Dir(to)) {
		found = append(found, Leftover{link, "remove: a link to " + to, func() error { return os.Remove(link) }})
	}
	aside, err := renamedConfs(confDir)
	return append(found, aside...), err
}

// renamedConfs finds the configurations of other networks that an Installer has renamed.
func renamedConfs(confDir string) (found []Leftover, err error) {
	entries, err := os.ReadDir(confDir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	for _, e := range entries {
		if old, ok := strings.CutSuffix(e.Name(), backupSuffix); ok {
			if _, err := os.Lstat(filepath.Join(confDir, old)); err == nil {
				continue // the other network has written a newer one
			}
			path := filepath.Join(confDir, e.Name())
			found = append(found, Leftover{path, "rename to " + old, func() error { return os.Rename(path, filepath.Join(confDir, old)) }})
		}
	}
	return found, err
}
