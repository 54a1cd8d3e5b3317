package bpf

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"strconv"
	"strings"
	"sync"

	"github.com/cilium/ebpf"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/record"
)

// Options says where to pin maps, and how large they are.
type Options struct {
	// PinDir is a directory on a bpffs. If only its parent exists, it is created.
	PinDir string
	// MapSizes sets the number of entries of maps by name. For events, the value is in
	// bytes, and must be a power of two and a multiple of the page size. Other maps keep
	// the size of their pin or, without a pin, have the default size for this machine. If a pin has another
	// size, the caller must call ReplaceMaps.
	MapSizes map[string]uint32
	// Clsact attaches programs with filters on a clsact qdisc, even if the kernel has TCX.
	Clsact bool
	// Slaves is for a node whose containers have IPVLAN slaves; see AttachSlave.
	Slaves bool
	// Encrypted is for a node with IPsec: the programs of uplinks then heed the map seals.
	Encrypted bool
	// AnswerDenials tells containers that policy has denied their packets; see include/container/denial.h.
	AnswerDenials bool
	// Unused names the maps of features that are off: ct4, ct6, nat, affinity, searches, fqdn or fqdn_flows. They start tiny.
	Unused []string
}

// Objects contains the loaded programs and their maps. Except for Close, it is safe for
// concurrent use. The tags are the names in the object file.
type Objects struct {
	IPCache     *ebpf.Map `ebpf:"ipcache"`     // abi.IPCacheKey -> abi.IPCacheValue
	IPCacheLPM  *ebpf.Map `ebpf:"ipcache_lpm"` // abi.IPCacheLPMKey -> abi.IPCacheValue
	Endpoints   *ebpf.Map `ebpf:"endpoints"`   // abi.EndpointKey -> abi.EndpointValue
	Classes     *ebpf.Map `ebpf:"classes"`     // abi.ClassKey -> abi.ClassValue
	Policy      *ebpf.Map `ebpf:"policy"`      // abi.PolicyKey -> abi.PolicyValue
	FQDN        *ebpf.Map `ebpf:"fqdn"`        // abi.FQDNKey -> abi.FQDNValue
	FQDNFlows   *ebpf.Map `ebpf:"fqdn_flows"`  // abi.FQDNKey -> abi.FQDNFlows
	Proxy       *ebpf.Map `ebpf:"proxy"`       // 0 -> abi.Proxy
	Devices     *ebpf.Map `ebpf:"devices"`     // uint32, the index of an interface -> abi.Device
	CT4         *ebpf.Map `ebpf:"ct4"`         // abi.CT4Key -> abi.CTValue
	CT6         *ebpf.Map `ebpf:"ct6"`         // abi.CT6Key -> abi.CTValue
	Generations *ebpf.Map `ebpf:"generations"` // 0 -> abi.Generations; see BumpGenerations
	Config      *ebpf.Map `ebpf:"config"`      // 0 -> abi.Config; see SetConfig
	Counters    *ebpf.Map `ebpf:"counters"`    // abi.CounterIndex -> []abi.CounterValue, one for each CPU
	Events      *ebpf.Map `ebpf:"events"`      // ring buffer of abi.Event

	Shares  *ebpf.Map `ebpf:"shares"`  // 0 -> abi.Shares; see Recount
	Overlay *ebpf.Map `ebpf:"overlay"` // 0 -> abi.Overlay; see SetOverlay
	Origins *ebpf.Map `ebpf:"origins"` // abi.OriginKey -> abi.OriginValue
	Tunnels *ebpf.Map `ebpf:"tunnels"` // abi.IPCacheLPMKey -> abi.Tunnel
	Routed  *ebpf.Map `ebpf:"routed"`  // abi.IPCacheLPMKey -> abi.Addr

	FromContainer *ebpf.Program `ebpf:"from_container"`
	ToContainer   *ebpf.Program `ebpf:"to_container"`
	FromOverlay   *ebpf.Program `ebpf:"from_overlay"`
	ToOverlay     *ebpf.Program `ebpf:"to_overlay"`

	others map[string]*ebpf.Map // the maps without a field of their own

	dir     string // PinDir/v1
	clsact  bool   // from Options
	slaves  bool   // from Options
	seals   bool   // from Options
	answers bool   // from Options
	gen     *mapped[abi.Generations]
	shares  *mapped[abi.Shares]
	ring    *mapped[record.OverflowUse]

	unpinned []string     // maps that wait for ReplaceMaps
	opened   *reopenState // nil, unless the maps are from OpenPinned

	attaching sync.Mutex // held by Attach
}

// eachField calls fn with the tag of each field of type T that has one, and a pointer to the field.
func eachField[T any](o *Objects, fn func(name string, field *T)) {
	v := reflect.ValueOf(o).Elem()
	for i := range v.NumField() {
		if f := v.Type().Field(i); f.Tag.Get("ebpf") != "" && f.Type == reflect.TypeFor[T]() {
			fn(f.Tag.Get("ebpf"), v.Field(i).Addr().Interface().(*T))
		}
	}
}

// take moves maps or programs from a collection to the fields with their names.
func take[T any](o *Objects, from map[string]*T) (err error) {
	eachField(o, func(name string, field **T) {
		if *field = from[name]; *field == nil {
			err = errors.Join(err, fmt.Errorf("the object file has no %s", name))
		}
		delete(from, name)
	})
	return err
}

// fixedSizeMaps are the maps whose number of entries is part of the layout.
var fixedSizeMaps = map[string]bool{"generations": true, "config": true, "counters": true, "held": true, "clock": true, "proxy": true, "shares": true, "service_config": true, "overlay": true, "framing": true, "tunnel_source": true, "tunnel_mtu": true, "kept_open": true, "host_firewall": true, "refusals": true, "l2_config": true, "overflow_use": true, "scratch": true, "entry_nodes": true, "sockets": true, "meter_use": true, "meter_wake": true}

// unpinnedMaps are the maps that are not pinned. They disappear with the programs that use them.
var unpinnedMaps = map[string]bool{"maglev": true, "members": true, "masquerade": true, "uplink_sources": true, "listeners": true, "hops": true,
	"right_ways": true, "refusals": true, "bridges": true, "sealed_flows": true, "scratch": true, "denials": true}

// Load loads the programs. It uses the pinned maps in PinDir, and creates and pins those
// that are missing. Programs that are running in the kernel do not change: Attach replaces
// them. It needs CAP_BPF and CAP_NET_ADMIN. It does not raise the limit for locked memory,
// because the memory cgroup is charged for maps.
func Load(opts Options) (*Objects, error) {
	dir := layoutDir(opts.PinDir)
	if err := os.MkdirAll(filepath.Join(dir, "maps"), 0o700); err != nil {
		return nil, fmt.Errorf("pin directory: %w", err)
	}
	if err := os.MkdirAll(filepath.Join(dir, "links"), 0o700); err != nil {
		return nil, fmt.Errorf("pin directory: %w", err)
	}
	if ok, err := onBPFFS(dir); err != nil {
		return nil, fmt.Errorf("pin directory %s: %w", opts.PinDir, err)
	} else if !ok {
		return nil, fmt.Errorf("pin directory %s: %w", opts.PinDir, ErrNotBPFFS)
	}
	spec, err := loadEndpoint()
	if err != nil {
		return nil, fmt.Errorf("embedded object: %w", err)
	}
	if err := checkLayouts(opts.PinDir); err != nil {
		return nil, err
	}
	if err := sizeForMachine(spec, opts.Unused); err != nil {
		return nil, err
	}
	return loadSpec(spec, dir, opts)
}

// LoadUnpinned loads the programs with their own maps, which disappear with Close. Use it
// to run packets through the programs with Program.Run, without any effect on the node. The
// programs cannot be attached. sizes is the same as Options.MapSizes.
func LoadUnpinned(sizes map[string]uint32) (*Objects, error) {
	spec, err := loadEndpoint()
	if err != nil {
		return nil, fmt.Errorf("embedded object: %w", err)
	}
	return loadSpec(spec, "", Options{MapSizes: sizes})
}

// loadSpec loads the programs with the pins in dir. If dir is empty, nothing is pinned.
func loadSpec(spec *ebpf.CollectionSpec, dir string, opts Options) (_ *Objects, err error) {
	if err := spec.Variables["slaves"].Set(opts.Slaves); err != nil {
		return nil, fmt.Errorf("load: %w", err)
	}
	if err := spec.Variables["answers_denials"].Set(opts.AnswerDenials); err != nil {
		return nil, fmt.Errorf("load: %w", err)
	}
	if !opts.AnswerDenials {
		spec.Maps["denials"].MaxEntries = 1
	}
	pins := ""
	if dir != "" {
		pins = filepath.Join(dir, "maps")
	}
	pinned, err := sizeMaps(spec, opts.MapSizes, pins)
	if err != nil {
		return nil, err
	}
	unpinned := toReplace(spec, pinned)
	loaded, err := loadCollection(spec, ebpf.CollectionOptions{Maps: ebpf.MapOptions{PinPath: pins}})
	if errors.Is(err, ebpf.ErrMapIncompatible) {
		return nil, fmt.Errorf("%w: %w", ErrIncompatiblePin, err)
	}
	if err != nil {
		return nil, fmt.Errorf("load: %w", err)
	}
	defer loaded.Close() // closes only what objs does not take
	objs := &Objects{dir: dir, unpinned: unpinned, clsact: opts.Clsact, slaves: opts.Slaves, seals: opts.Encrypted, answers: opts.AnswerDenials, others: map[string]*ebpf.Map{}}
	if err := errors.Join(take(objs, loaded.Maps), take(objs, loaded.Programs)); err != nil {
		return nil, errors.Join(fmt.Errorf("load: %w", err), objs.Close())
	}
	for name, m := range loaded.Maps {
		if !unpinnedMaps[name] && name[0] != '.' { // such as .rodata
			objs.others[name] = m
			delete(loaded.Maps, name)
		}
	}
	if objs.gen, err = mapMemory[abi.Generations](objs.Generations); err != nil {
		return nil, errors.Join(fmt.Errorf("map generations: %w", err), objs.Close())
	}
	if objs.ring, err = mapMemory[record.OverflowUse](objs.others["overflow_use"]); err != nil {
		return nil, errors.Join(fmt.Errorf("map overflow_use: %w", err), objs.Close())
	}
	if objs.shares, err = mapMemory[abi.Shares](objs.Shares); err == nil {
		err = objs.setRoom(objs.others["fragments"])
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("map shares: %w", err), objs.Close())
	}
	if err := objs.setMeterRoom(); err != nil {
		return nil, errors.Join(err, objs.Close())
	}
	return objs, nil
}

// Close releases programs and maps of this process. Pinned objects stay.
func (o *Objects) Close() error {
	var errs []error
	if latest := o.Latest(); latest != o {
		errs = append(errs, latest.Close())
	}
	for _, m := range o.Maps() {
		errs = append(errs, m.Close())
	}
	errs = append(errs, o.FromContainer.Close(), o.ToContainer.Close(), o.FromOverlay.Close(), o.ToOverlay.Close())
	errs = append(errs, o.gen.close(), o.shares.close(), o.ring.close())
	o.gen, o.shares, o.ring = nil, nil, nil
	return errors.Join(errs...)
}

// Maps returns all maps by name, except those that disappear with the programs.
func (o *Objects) Maps() map[string]*ebpf.Map {
	all := make(map[string]*ebpf.Map)
	maps.Copy(all, o.others)
	eachField(o, func(name string, m **ebpf.Map) { all[name] = *m })
	return all
}

// layoutDir returns the directory for the pins of this layout.
func layoutDir(pinDir string) string {
	return filepath.Join(pinDir, "v"+strconv.Itoa(abi.Layout))
}

// isLayout parses the name of a layout's directory.
func isLayout(name string) (int, bool) {
	number, ok := strings.CutPrefix(name, "v")
	n, err := strconv.ParseUint(number, 10, 31)
	return int(n), ok && err == nil
}

// checkLayouts returns ErrUnknownLayout if pinDir has the pins of another layout.
func checkLayouts(pinDir string) error {
	entries, err := os.ReadDir(pinDir)
	if err != nil {
		return fmt.Errorf("pins: %w", err)
	}
	for _, e := range entries {
		if layout, ok := isLayout(e.Name()); ok && e.IsDir() && layout != abi.Layout {
			return fmt.Errorf("pins %s: %w", filepath.Join(pinDir, e.Name()), ErrUnknownLayout)
		}
	}
	return nil
}
