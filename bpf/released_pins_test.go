package bpf

import (
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/btf"

	"github.com/varve-net/varve/bpf/pins"
	"github.com/varve-net/varve/internal/x/version"
)

var recordPins = flag.Bool("record-pins", false, "record today's pins as those of the last release")

// TestReleasedPins fails if the last release could not take over from today's pins.
func TestReleasedPins(t *testing.T) {
	today := describePins(t)
	released := releasedPins(t, today)
	for name, was := range released {
		now, kept := today[name]
		switch {
		case kept && !isCompatible(was, now):
			t.Errorf("%s has changed\nwas: %s\nnow: %s", name, was, now)
		case !kept && !mayStartEmpty(name, was):
			t.Errorf("%s is gone, but the last release needs it", name)
		}
	}
	for name, now := range today {
		if now == "link" && released[name] == "" {
			t.Errorf("the link %s is new", name)
		}
	}
	if t.Failed() {
		t.Log("The last release must be able to take over again. Give a changed map a new name. Continue to write released tables. " +
			`Keep abi.Layout and the names of links. See "Changing a BPF map" in CONTRIBUTING.md.`)
	}
}

// isCompatible reports whether a map is as it was. Padding may have got a name.
func isCompatible(was, now string) bool {
	return regexp.MustCompile("^" + strings.ReplaceAll(regexp.QuoteMeta(was), " pad@", ` \w+@`) + "$").MatchString(now)
}

// mayStartEmpty reports whether packets fill a map, so that a release can create it again.
func mayStartEmpty(name, description string) bool {
	others := []string{"maps/fqdn_flows", "maps/shares", "maps/held", "maps/counters", "maps/events"}
	return strings.HasPrefix(description, "LRU") || slices.Contains(others, name)
}

func releasedPins(t *testing.T, today map[string]string) (released map[string]string) {
	path := "testdata/pins-" + version.LastRelease() + ".json"
	if *recordPins {
		text, err := json.MarshalIndent(today, "", "  ")
		if err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, append(text, '\n'), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatalf("%v; after a release, run `go test ./bpf -run TestReleasedPins -record-pins`, and remove the older file", err)
	}
	if err := json.Unmarshal(text, &released); err != nil {
		t.Fatal(err)
	}
	return released
}

// describePins returns what another release relies on, by the name of the pin.
func describePins(t *testing.T) map[string]string {
	all := map[string]string{"abi.Layout": layoutDir(""), sockOpsPin(""): "link"}
	for _, h := range allHooks {
		all["links/N-"+h.suffix] = "link"
	}
	for _, h := range socketHooks {
		all["sockets/"+h.name] = "link"
	}
	known := knownPins()
	loaders := []func() (*ebpf.CollectionSpec, error){
		loadEndpoint, loadUplink, loadSocket, loadSockops, loadListener, loadProbe, loadNetfilter,
	}
	for i, load := range loaders {
		spec, err := load()
		if err != nil {
			t.Fatal(err)
		}
		for name, m := range spec.Maps {
			pin := "maps/" + pins.OfMap(name)
			if unpinnedMaps[name] || name[0] == '.' || all[pin] != "" {
				continue
			}
			if !known[pin] {
				t.Errorf("knownPins lacks %s, so each start of an agent would remove it", pin)
			}
			all[pin] = fmt.Sprintf("%v, flags %#x, key %d %s, value %d %s",
				m.Type, m.Flags, m.KeySize, describeType(m.Key), m.ValueSize, describeType(m.Value))
			if fixedSizeMaps[name] || i > 0 { // only the maps of endpoint.c take the size of their pin
				all[pin] += fmt.Sprintf(", %d entries", m.MaxEntries)
			}
		}
	}
	return all
}

// describeType returns the name, the offset in bits and the type of each field.
func describeType(typ btf.Type) string {
	var members []btf.Member
	switch typ := btf.QualifiedType(typ).(type) {
	case nil:
		return "untyped"
	case *btf.Array:
		return fmt.Sprintf("[%d]%s", typ.Nelems, describeType(typ.Type))
	case *btf.Struct:
		members = typ.Members
	case *btf.Union:
		members = typ.Members
	default:
		return typ.TypeName()
	}
	var fields []string
	for _, m := range members {
		fields = append(fields, fmt.Sprintf("%s@%d %s", m.Name, m.Offset, describeType(m.Type)))
	}
	return "{" + strings.Join(fields, "; ") + "}"
}
