// Package cniconf reads the folder in which container runtimes find the configurations of networks.
package cniconf

import (
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

const (
	// Plugin is the name of varve's plugin.
	Plugin = "varve-cni"
	// Network is the name of varve's network.
	Network = "varve"
	// File is the name of varve's configuration. It sorts before others, since a runtime uses the first file.
	File = "05-varve.conflist"
	// CiliumFile is the name of Cilium's configuration. It sorts before File.
	CiliumFile = "05-cilium.conflist"
	// EarlyFile is the name of a copy of varve's configuration that sorts before CiliumFile.
	EarlyFile = "04-varve.conflist"
)

// isOwn reports whether a file name is that of varve's configuration.
func isOwn(name string) bool { return name == File || name == EarlyFile }

// Config is the configuration of a network, or of one plugin in it.
type Config struct {
	Path    string          `json:"-"`
	Type    string          `json:"type"`
	Plugins []Config        `json:"plugins"`
	IPAM    json.RawMessage `json:"ipam"`
	// Delegates and ClusterNetwork belong to Multus. It has a copy of the configuration of the pods' default
	// network as its first delegate, or it names that configuration.
	Delegates      []Config `json:"delegates"`
	ClusterNetwork string   `json:"clusterNetwork"`
}

// Others returns all configurations in dir except varve's, in the order in which runtimes use them. A file that
// cannot be read or decoded has only its Path.
func Others(dir string) (found []Config, err error) {
	entries, err := os.ReadDir(dir)
	for _, e := range entries {
		if isOwn(e.Name()) || e.IsDir() || !slices.Contains([]string{".conf", ".conflist", ".json"}, filepath.Ext(e.Name())) {
			continue
		}
		c := Config{Path: filepath.Join(dir, e.Name())}
		if text, err := os.ReadFile(c.Path); err == nil {
			_ = json.Unmarshal(text, &c) // runtimes still try the file, so it is listed
		}
		found = append(found, c)
	}
	return found, err
}

// IsMultus reports whether the configuration is that of Multus, which is no network itself but calls others. The
// file that Multus generates counts by its name, since Multus may still be writing it.
func (c Config) IsMultus() bool {
	byType := c.Type == "multus" || c.Type == "multus-shim"
	return byType || strings.HasPrefix(filepath.Base(c.Path), "00-multus.") || slices.ContainsFunc(c.Plugins, Config.IsMultus)
}

// Bypasses reports whether containers with this configuration are certain not to get varve's plugin.
func (c Config) Bypasses() bool {
	switch {
	case len(c.Plugins) > 0:
		return !slices.ContainsFunc(c.Plugins, func(p Config) bool { return !p.Bypasses() })
	case !c.IsMultus():
		return c.Type != Plugin
	case len(c.Delegates) > 0:
		return c.Delegates[0].Bypasses()
	}
	// Without such an ending, the name is that of a folder or of an object in Kubernetes.
	return strings.HasPrefix(filepath.Ext(c.ClusterNetwork), ".conf") && !isOwn(filepath.Base(c.ClusterNetwork))
}
