package bpf

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"reflect"

	"github.com/cilium/ebpf/link"
	"github.com/cilium/ebpf/pin"

	"github.com/varve-net/varve/bpf/pins"
)

// knownPins returns the pins of maps and of cgroups' links, such as maps/policy. It includes features that are off.
func knownPins() map[string]bool {
	known := map[string]bool{sockOpsPin(""): true}
	for _, h := range socketHooks {
		known["sockets/"+h.name] = true
	}
	for _, specs := range []any{endpointMapSpecs{}, uplinkMapSpecs{}, socketMapSpecs{}, sockopsMapSpecs{}} {
		for _, field := range reflect.VisibleFields(reflect.TypeOf(specs)) {
			name := field.Tag.Get("ebpf")
			if !unpinnedMaps[name] {
				known["maps/"+pins.OfMap(name)] = true
			}
		}
	}
	return known
}

// removeUnknownPins removes the links and maps that another release has left (ADR 124). The proxy's pins are outside these folders.
func (o *Objects) removeUnknownPins() error {
	known := knownPins()
	for _, folder := range []string{"links", "sockets", "maps"} {
		entries, err := os.ReadDir(filepath.Join(o.dir, folder))
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("pins: %w", err)
		}
		for _, e := range entries {
			name := filepath.Join(folder, e.Name())
			_, err := parsePin(name)
			onKnownHook := err == nil
			if onKnownHook || known[name] {
				continue
			}
			if err := detachAndUnpin(filepath.Join(o.dir, name)); err != nil {
				return fmt.Errorf("unknown pin %s: %w", name, err)
			}
			o.BumpAllGenerations() // so a proxy that uses this map calls Reopen
		}
	}
	return nil
}

// detachAndUnpin removes a pin. It detaches a link first, because a process may have the link open.
func detachAndUnpin(path string) error {
	object, err := pin.Load(path, nil)
	if err != nil {
		return err
	}
	defer object.Close()
	if l, ok := object.(link.Link); ok {
		if err := l.Detach(); err != nil && !errors.Is(err, link.ErrNotSupported) {
			return err
		}
	}
	return os.Remove(path)
}
