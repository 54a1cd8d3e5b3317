package plugin

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
)

// selfContained are the plugins whose DEL frees an address or a host port, and needs no daemon.
var selfContained = []string{"flannel", "bridge", "ptp", portmap}

// storedAttachment is a runtime's record of an ADD. libcni reads it too, but would make the plugin 40% larger.
type storedAttachment struct {
	ContainerID    string
	NetworkName    string
	Config         []byte
	CapabilityArgs json.RawMessage
}

// deleteEarlier disconnects a container that the runtime has connected with another configuration, before the node
// moved to varve or back. containerd calls only the present one, so leases and host ports would stay. release
// deletes its endpoint in a network.
func (c *call) deleteEarlier(ctx context.Context, cacheDir string, release func(network string) error) error {
	results, suffix := filepath.Join(cacheDir, "results"), "-"+c.cmd.ContainerID+"-"+c.cmd.IfName
	if _, err := os.Stat(filepath.Join(results, c.Name+suffix)); err == nil {
		return nil
	}
	files, err := filepath.Glob(filepath.Join(results, "*"+suffix))
	for _, file := range files {
		if failed := c.deleteStored(ctx, file, release); failed != nil {
			err = errors.Join(err, fmt.Errorf("%s: %w", file, failed))
		}
	}
	return err
}

func (c *call) deleteStored(ctx context.Context, file string, release func(network string) error) error {
	var stored storedAttachment
	var list struct {
		CNIVersion string
		Plugins    []map[string]any
	}
	text, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	if err := json.Unmarshal(text, &stored); err != nil || stored.ContainerID != c.cmd.ContainerID {
		return err // or the file is of a container whose id ends like this one's
	}
	if err := json.Unmarshal(stored.Config, &list); err != nil {
		return err
	}
	known := false // Multus, for example, needs its file
	for _, plugin := range slices.Backward(list.Plugins) {
		switch name, _ := plugin["type"].(string); {
		case name == Plugin:
			err = errors.Join(err, release(stored.NetworkName))
		case slices.Contains(selfContained, name):
			plugin["name"], plugin["cniVersion"], plugin["runtimeConfig"] = stored.NetworkName, list.CNIVersion, stored.CapabilityArgs
			err = errors.Join(err, c.runPlugin(ctx, name, plugin))
		default:
			continue
		}
		known = true
	}
	if err != nil || !known {
		return err
	}
	return os.Remove(file)
}

// runPlugin passes the runtime's call on to another plugin, with that one's configuration.
func (c *call) runPlugin(ctx context.Context, name string, conf map[string]any) error {
	text, err := json.Marshal(conf)
	if err != nil {
		return err
	}
	for _, dir := range filepath.SplitList(c.cmd.Path) {
		path, err := exec.LookPath(filepath.Join(dir, name))
		if err != nil {
			continue
		}
		plugin := exec.CommandContext(ctx, path)
		plugin.Stdin = bytes.NewReader(text)
		if out, err := plugin.CombinedOutput(); err != nil {
			return fmt.Errorf("%s: %w: %s", name, err, out)
		}
		return nil
	}
	return fmt.Errorf("the plugin %s is not in %s", name, c.cmd.Path)
}
