package plugin

import (
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"

	"github.com/varve-net/varve/internal/x/durable"
)

// DefaultCacheDir is the folder where runtimes store the configuration with which they have connected each
// container.
const DefaultCacheDir = "/var/lib/cni"

// cachedConfigs finds the containers for which a runtime would call varve's plugin to disconnect them. CRI-O
// uses the stored configuration for that, and could not remove these containers without the plugin.
func cachedConfigs(cacheDir, socket string) (found []Leftover, err error) {
	files, err := filepath.Glob(filepath.Join(cacheDir, "results", "*"))
	for _, path := range files {
		text, err := os.ReadFile(path)
		if err != nil {
			continue // the container was removed meanwhile
		}
		without, alone, err := removePlugin(text, socket)
		switch {
		case err != nil:
			return nil, fmt.Errorf("%s: %w", path, err)
		case without == nil:
		case alone:
			found = append(found, Leftover{path, "remove: the runtime then calls no plugin to disconnect the container", func() error { return os.Remove(path) }})
		default:
			found = append(found, Leftover{path, "remove varve from the runtime's stored configuration of the container", func() error {
				return durable.Replace(path, 0o600, func(w io.Writer) error { _, err := w.Write(without); return err })
			}})
		}
	}
	return found, err
}

// removePlugin removes the plugin of the agent at this socket from a container's stored configuration. It returns nil if
// the plugin is not there. alone says that there is no other plugin.
func removePlugin(text []byte, socket string) (without []byte, alone bool, err error) {
	var cached, conf map[string]json.RawMessage
	var config []byte
	var plugins []json.RawMessage
	if json.Unmarshal(text, &cached) != nil || string(cached["kind"]) != `"cniCacheV1"` || json.Unmarshal(cached["config"], &config) != nil ||
		json.Unmarshal(config, &conf) != nil || json.Unmarshal(conf["plugins"], &plugins) != nil {
		return nil, false, nil
	}
	all := len(plugins)
	plugins = slices.DeleteFunc(plugins, func(raw json.RawMessage) bool {
		var p struct{ Type, Socket string }
		return json.Unmarshal(raw, &p) == nil && p.Type == Plugin && p.Socket == socket
	})
	if len(plugins) == all {
		return nil, false, nil
	}
	if conf["plugins"], err = json.Marshal(plugins); err != nil {
		return nil, false, err
	}
	if config, err = json.Marshal(conf); err != nil {
		return nil, false, err
	}
	if cached["config"], err = json.Marshal(config); err != nil {
		return nil, false, err
	}
	without, err = json.Marshal(cached)
	return without, len(plugins) == 0, err
}
