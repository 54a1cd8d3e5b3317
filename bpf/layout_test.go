package bpf

import (
	"errors"
	"reflect"
	"strings"
	"testing"
	"unicode"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/btf"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/bpf/record"
)

// TestLayout compares every type of package abi with its struct in abi.h: the size, and
// name, offset and size of each field.
func TestLayout(t *testing.T) {
	spec, err := loadEndpoint()
	if err != nil {
		t.Fatal(err)
	}
	fast, err := loadSockops()
	if err != nil {
		t.Fatal(err)
	}
	uplink, err := loadUplink()
	if err != nil {
		t.Fatal(err)
	}
	socket, err := loadSocket()
	if err != nil {
		t.Fatal(err)
	}
	for name, typ := range map[string]reflect.Type{
		"ipcache_key":     reflect.TypeFor[abi.IPCacheKey](),
		"ipcache_lpm_key": reflect.TypeFor[abi.IPCacheLPMKey](),
		"translation":     reflect.TypeFor[abi.Translation](),
		"ipcache_value":   reflect.TypeFor[abi.IPCacheValue](),
		"policy_ref":      reflect.TypeFor[abi.PolicyRef](),
		"endpoint_key":    reflect.TypeFor[abi.EndpointKey](),
		"endpoint_value":  reflect.TypeFor[abi.EndpointValue](),
		"class_key":       reflect.TypeFor[abi.ClassKey](),
		"class_value":     reflect.TypeFor[abi.ClassValue](),
		"policy_key":      reflect.TypeFor[abi.PolicyKey](),
		"policy_value":    reflect.TypeFor[abi.PolicyValue](),
		"fqdn_key":        reflect.TypeFor[abi.FQDNKey](),
		"fqdn_value":      reflect.TypeFor[abi.FQDNValue](),
		"fqdn_flows":      reflect.TypeFor[abi.FQDNFlows](),
		"proxy":           reflect.TypeFor[abi.Proxy](),
		"device":          reflect.TypeFor[abi.Device](),
		"ct4_key":         reflect.TypeFor[abi.CT4Key](),
		"ct6_key":         reflect.TypeFor[abi.CT6Key](),
		"ct_side":         reflect.TypeFor[abi.CTSide](),
		"ct_value":        reflect.TypeFor[record.Record](),
		"overflow_use":    reflect.TypeFor[record.OverflowUse](),
		"generations":     reflect.TypeFor[abi.Generations](),
		"config":          reflect.TypeFor[abi.Config](),
		"recent":          reflect.TypeFor[abi.Recent](),
		"holder":          reflect.TypeFor[abi.Holder](),
		"shares":          reflect.TypeFor[abi.Shares](),
		"fragment_key":    reflect.TypeFor[abi.FragmentKey](),
		"fragment_value":  reflect.TypeFor[abi.FragmentValue](),
		"partial_value":   reflect.TypeFor[abi.PartialValue](),
		"held_value":      reflect.TypeFor[abi.HeldValue](),
		"clock":           reflect.TypeFor[abi.Clock](),
		"counter_value":   reflect.TypeFor[abi.CounterValue](),
		"event":           reflect.TypeFor[abi.Event](),
		"dialled":         reflect.TypeFor[abi.Dialled](),
		"report":          reflect.TypeFor[abi.Report](),
		"amount":          reflect.TypeFor[abi.Amount](),
		"meter":           reflect.TypeFor[abi.Meter](),
		"meter_use":       reflect.TypeFor[abi.MeterUse](),
		"tunnel":          reflect.TypeFor[abi.Tunnel](),
		"overlay":         reflect.TypeFor[abi.Overlay](),
		"framing":         reflect.TypeFor[abi.Framing](),
		"host_firewall":   reflect.TypeFor[abi.HostFirewall](),
		"kept_open":       reflect.TypeFor[abi.KeptOpen](),
		"origin_key":      reflect.TypeFor[abi.OriginKey](),
		"origin_value":    reflect.TypeFor[abi.OriginValue](),

		"frontend_key":       reflect.TypeFor[abi.FrontendKey](),
		"frontend_value":     reflect.TypeFor[abi.FrontendValue](),
		"backend_key":        reflect.TypeFor[abi.BackendKey](),
		"backend_value":      reflect.TypeFor[abi.BackendValue](),
		"source_range_key":   reflect.TypeFor[abi.SourceRangeKey](),
		"source_range_value": reflect.TypeFor[abi.SourceRangeValue](),
		"set_value":          reflect.TypeFor[abi.SetValue](),
		"slot_key":           reflect.TypeFor[abi.SlotKey](),
		"slot_value":         reflect.TypeFor[abi.SlotValue](),
		"affinity_key":       reflect.TypeFor[abi.AffinityKey](),
		"affinity_value":     reflect.TypeFor[abi.AffinityValue](),
		"node_address":       reflect.TypeFor[abi.NodeAddress](),
		"nat_key":            reflect.TypeFor[abi.NATKey](),
		"service_config":     reflect.TypeFor[abi.ServiceConfig](),
		"uplink_source":      reflect.TypeFor[abi.UplinkSource](),

		"l2_address":  reflect.TypeFor[abi.L2Address](),
		"l2_link_key": reflect.TypeFor[abi.L2LinkKey](),
		"l2_link":     reflect.TypeFor[abi.L2Link](),
		"l2_previous": reflect.TypeFor[abi.L2Previous](),
		"l2_secret":   reflect.TypeFor[abi.L2Secret](),
		"l2_config":   reflect.TypeFor[abi.L2Config](),
		"l2_message":  reflect.TypeFor[abi.L2Message](),

		"accelerated":   reflect.TypeFor[abi.Accelerated](),
		"program_key":   reflect.TypeFor[abi.ProgramKey](),
		"program_value": reflect.TypeFor[abi.ProgramValue](),
	} {
		t.Run(name, func(t *testing.T) {
			var c *btf.Struct
			err := btf.ErrNotFound
			for _, s := range []*ebpf.CollectionSpec{spec, fast, uplink, socket} {
				if errors.Is(err, btf.ErrNotFound) {
					err = s.Types.TypeByName(name, &c)
				}
			}
			if err != nil {
				t.Fatal(err)
			}
			if uintptr(c.Size) != typ.Size() {
				t.Errorf("size in C %d, in Go %d", c.Size, typ.Size())
			}
			fields := fieldsOf(typ)
			if len(c.Members) != len(fields) {
				t.Fatalf("%d fields in C, %d in Go", len(c.Members), len(fields))
			}
			end := uint32(0)
			for i, m := range c.Members {
				f := fields[i]
				size, err := btf.Sizeof(m.Type)
				if err != nil {
					t.Fatal(err)
				}
				if uintptr(m.Offset.Bytes()) != f.Offset || uintptr(size) != f.Type.Size() {
					t.Errorf("%s: offset %d size %d, Go's %s: offset %d size %d",
						m.Name, m.Offset.Bytes(), size, f.Name, f.Offset, f.Type.Size())
				}
				if m.Offset.Bytes() != end {
					t.Errorf("%s: the padding before it is not an explicit field", m.Name)
				}
				end = m.Offset.Bytes() + uint32(size)
				if !sameName(m.Name, f.Name) {
					t.Errorf("field %d is %s in C and %s in Go", i, m.Name, f.Name)
				}
			}
			if end != c.Size {
				t.Errorf("the padding at the end is not an explicit field: %d of %d bytes", end, c.Size)
			}
		})
	}
}

// fieldsOf returns the fields of a struct. It may embed another one at its start.
func fieldsOf(typ reflect.Type) (all []reflect.StructField) {
	for f := range typ.Fields() {
		if f.Anonymous {
			all = append(all, fieldsOf(f.Type)...)
		} else {
			all = append(all, f)
		}
	}
	return all
}

// sameName compares a C name with a Go name, which may also contain byte order and unit.
func sameName(c, g string) bool {
	if strings.HasPrefix(c, "pad") {
		return g == "_"
	}
	g = strings.TrimSuffix(strings.TrimSuffix(g, "BE"), "Seconds")
	c = strings.TrimSuffix(c, "_seconds")
	letters := func(r rune) rune {
		if r == '_' {
			return -1
		}
		return unicode.ToLower(r)
	}
	return strings.Map(letters, c) == strings.Map(letters, g)
}

// TestMapTypes checks the sizes of the maps' keys and values.
func TestMapTypes(t *testing.T) {
	spec, err := loadEndpoint()
	if err != nil {
		t.Fatal(err)
	}
	want := map[string][2]uintptr{
		"ipcache":       {reflect.TypeFor[abi.IPCacheKey]().Size(), reflect.TypeFor[abi.IPCacheValue]().Size()},
		"ipcache_lpm":   {reflect.TypeFor[abi.IPCacheLPMKey]().Size(), reflect.TypeFor[abi.IPCacheValue]().Size()},
		"endpoints":     {reflect.TypeFor[abi.EndpointKey]().Size(), reflect.TypeFor[abi.EndpointValue]().Size()},
		"classes":       {reflect.TypeFor[abi.ClassKey]().Size(), reflect.TypeFor[abi.ClassValue]().Size()},
		"policy":        {reflect.TypeFor[abi.PolicyKey]().Size(), reflect.TypeFor[abi.PolicyValue]().Size()},
		"fqdn":          {reflect.TypeFor[abi.FQDNKey]().Size(), reflect.TypeFor[abi.FQDNValue]().Size()},
		"fqdn_flows":    {reflect.TypeFor[abi.FQDNKey]().Size(), reflect.TypeFor[abi.FQDNFlows]().Size()},
		"proxy":         {4, reflect.TypeFor[abi.Proxy]().Size()},
		"devices":       {4, reflect.TypeFor[abi.Device]().Size()},
		"ct4":           {reflect.TypeFor[abi.CT4Key]().Size(), reflect.TypeFor[abi.CTValue]().Size()},
		"ct6":           {reflect.TypeFor[abi.CT6Key]().Size(), reflect.TypeFor[abi.CTValue]().Size()},
		"generations":   {4, reflect.TypeFor[abi.Generations]().Size()},
		"config":        {4, reflect.TypeFor[abi.Config]().Size()},
		"counters":      {4, reflect.TypeFor[abi.CounterValue]().Size()},
		"fragments":     {reflect.TypeFor[abi.FragmentKey]().Size(), reflect.TypeFor[abi.FragmentValue]().Size()},
		"held":          {4, reflect.TypeFor[abi.HeldValue]().Size()},
		"clock":         {4, reflect.TypeFor[abi.Clock]().Size()},
		"hops":          {4, 104}, // used only by the programs
		"routers":       {16, 1},  // the same
		"events":        {0, 0},
		"meters":        {4, reflect.TypeFor[abi.Meter]().Size()},
		"meter_use":     {4, reflect.TypeFor[abi.MeterUse]().Size()},
		"meter_wake":    {0, 0},
		"sockets":       {4, 328}, // package sockdiag reads it
		"shares":        {4, reflect.TypeFor[abi.Shares]().Size()},
		"tunnels":       {reflect.TypeFor[abi.IPCacheLPMKey]().Size(), reflect.TypeFor[abi.Tunnel]().Size()},
		"routed":        {reflect.TypeFor[abi.IPCacheLPMKey]().Size(), reflect.TypeFor[abi.Addr]().Size()},
		"seals":         {reflect.TypeFor[abi.IPCacheLPMKey]().Size(), reflect.TypeFor[datapath.Seal]().Size()},
		"blocked":       {reflect.TypeFor[abi.Addr]().Size(), 1},
		"overlay":       {4, reflect.TypeFor[abi.Overlay]().Size()},
		"framing":       {4, reflect.TypeFor[abi.Framing]().Size()},
		"tunnel_mtu":    {4, 4},
		"tunnel_source": {4, reflect.TypeFor[abi.Addr]().Size()},
		"host_firewall": {4, reflect.TypeFor[abi.HostFirewall]().Size()},
		"kept_open":     {4, reflect.TypeFor[abi.KeptOpen]().Size()},
		"origins":       {reflect.TypeFor[abi.OriginKey]().Size(), reflect.TypeFor[abi.OriginValue]().Size()},

		"frontends":      {reflect.TypeFor[abi.FrontendKey]().Size(), reflect.TypeFor[abi.FrontendValue]().Size()},
		"backends":       {reflect.TypeFor[abi.BackendKey]().Size(), reflect.TypeFor[abi.BackendValue]().Size()},
		"source_ranges":  {reflect.TypeFor[abi.SourceRangeKey]().Size(), reflect.TypeFor[abi.SourceRangeValue]().Size()},
		"sets":           {8, reflect.TypeFor[abi.SetValue]().Size()},
		"slots":          {reflect.TypeFor[abi.SlotKey]().Size(), reflect.TypeFor[abi.SlotValue]().Size()},
		"left_backends":  {reflect.TypeFor[abi.BackendKey]().Size(), reflect.TypeFor[abi.BackendValue]().Size()},
		"affinity":       {reflect.TypeFor[abi.AffinityKey]().Size(), reflect.TypeFor[abi.AffinityValue]().Size()},
		"vacated":        {16, 4},
		"node_addresses": {16, reflect.TypeFor[abi.NodeAddress]().Size()},
		"nat":            {reflect.TypeFor[abi.NATKey]().Size(), reflect.TypeFor[record.Link]().Size()},
		"overflow":       {4, 44},  // used only by the programs
		"scratch":        {4, 296}, // used only by the programs
		"overflow_use":   {4, reflect.TypeFor[record.OverflowUse]().Size()},
		"service_ips":    {16, 1},
		"host_flows":     {reflect.TypeFor[abi.NATKey]().Size(), 1},
		"entry_nodes":    {8, reflect.TypeFor[datapath.Members]().Size()},
		"searches":       {reflect.TypeFor[abi.NATKey]().Size(), 8},
		"ping_addresses": {16, reflect.TypeFor[datapath.PingAddress]().Size()},
		"snat_nodes":     {8, 1},
		"short_ipv6":     {12, 16},
		"refusals":       {4, 8},
		"denials":        {16, 8},
		"service_config": {4, reflect.TypeFor[abi.ServiceConfig]().Size()},

		"l2_addresses": {16, reflect.TypeFor[abi.L2Address]().Size()},
		"l2_links":     {reflect.TypeFor[abi.L2LinkKey]().Size(), reflect.TypeFor[abi.L2Link]().Size()},
		"l2_silenced":  {16, 8},
		"l2_previous":  {16, reflect.TypeFor[abi.L2Previous]().Size()},
		"l2_secrets":   {8, reflect.TypeFor[abi.L2Secret]().Size()},
		"l2_config":    {4, reflect.TypeFor[abi.L2Config]().Size()},

		"partial":       {reflect.TypeFor[abi.FragmentKey]().Size(), reflect.TypeFor[abi.PartialValue]().Size()},
		"frag_overflow": {reflect.TypeFor[abi.FragmentKey]().Size(), reflect.TypeFor[abi.FragmentValue]().Size()},
	}
	delete(spec.Maps, ".rodata") // constants of the programs
	if len(spec.Maps) != len(want) {
		t.Errorf("%d maps, want %d", len(spec.Maps), len(want))
	}
	for name, sizes := range want {
		m, ok := spec.Maps[name]
		if !ok {
			t.Errorf("no map %s", name)
			continue
		}
		if uintptr(m.KeySize) != sizes[0] || uintptr(m.ValueSize) != sizes[1] {
			t.Errorf("%s: key %d value %d, want %d and %d", name, m.KeySize, m.ValueSize, sizes[0], sizes[1])
		}
	}
}

// TestReasons checks that reasons have the same numbers in C and in Go.
func TestReasons(t *testing.T) {
	spec, err := loadEndpoint()
	if err != nil {
		t.Fatal(err)
	}
	var reason *btf.Enum
	if err := spec.Types.TypeByName("reason", &reason); err != nil {
		t.Fatal(err)
	}
	last := reason.Values[len(reason.Values)-1]
	if last.Name != "REASON_MAX" || last.Value != abi.ReasonCount || len(reason.Values) != abi.ReasonCount+1 {
		t.Errorf("C has %d reasons up to %s = %d, Go has %d", len(reason.Values), last.Name, last.Value, abi.ReasonCount)
	}
}
