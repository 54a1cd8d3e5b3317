package traffic

import (
	"cmp"
	"slices"
	"strings"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/kit/api/convert"
)

// transfers has what the connections of an edge have dialled and carried.
type transfers struct {
	Volume  flows.Volume
	Stalled flows.Tally
	dialled []flows.Dialled
	zones   map[flows.Zones]flows.Volume
}

func (t *transfers) addTransfer(f *flows.Flow) {
	if f.Dialled.Service != "" && !slices.Contains(t.dialled, f.Dialled) {
		t.dialled = append(t.dialled, f.Dialled)
	}
	volume, stalled := f.Summand()
	t.Volume.Add(volume)
	t.Stalled.Add(stalled)
	if !volume.Known() || f.Zones.Src == "" || f.Zones.Dst == "" {
		return
	}
	if t.zones == nil {
		t.zones = map[flows.Zones]flows.Volume{}
	}
	sum := t.zones[f.Zones]
	sum.Add(volume)
	t.zones[f.Zones] = sum
}

// fill sets the fields of a line that has a protocol.
func (t *transfers) fill(line *varvev1.TrafficLine, protocol uint8) {
	line.Volume = t.Volume.Proto()
	line.Stalled, line.StalledUnixNs = t.Stalled.Count, t.Stalled.LastNS
	for _, d := range t.dialled {
		addDialled(line, &varvev1.LineService{Name: d.Service, Port: convert.PortText(protocol, d.Port)})
	}
	for zones, volume := range t.zones {
		addZones(line, &varvev1.ZoneVolume{ClientZone: zones.Src, ServerZone: zones.Dst, Volume: volume.Proto()})
	}
}

// mergeTransfers adds what another node has of the same line.
func mergeTransfers(line, more *varvev1.TrafficLine) {
	line.Volume = sumOf(line.Volume, more.Volume)
	line.Stalled += more.Stalled
	line.StalledUnixNs = max(line.StalledUnixNs, more.StalledUnixNs)
	for _, d := range more.Dialled {
		addDialled(line, d)
	}
	for _, z := range more.Zones {
		addZones(line, z)
	}
}

func addDialled(line *varvev1.TrafficLine, d *varvev1.LineService) {
	at, found := slices.BinarySearchFunc(line.Dialled, d, func(a, b *varvev1.LineService) int {
		return cmp.Or(strings.Compare(a.Name, b.Name), strings.Compare(a.Port, b.Port))
	})
	if !found {
		line.Dialled = slices.Insert(line.Dialled, at, d)
	}
}

func addZones(line *varvev1.TrafficLine, z *varvev1.ZoneVolume) {
	at, found := slices.BinarySearchFunc(line.Zones, z, func(a, b *varvev1.ZoneVolume) int {
		return cmp.Or(strings.Compare(a.ClientZone, b.ClientZone), strings.Compare(a.ServerZone, b.ServerZone))
	})
	if found {
		line.Zones[at].Volume = sumOf(line.Zones[at].Volume, z.Volume)
	} else {
		line.Zones = slices.Insert(line.Zones, at, z)
	}
}

func sumOf(a, b *varvev1.Volume) *varvev1.Volume {
	sum := flows.VolumeOf(a)
	sum.Add(flows.VolumeOf(b))
	return sum.Proto()
}
