package subscription

import (
	"slices"
	"strings"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// change says that an event may change the objects in a stream or folder, as events of some kinds do.
type change struct {
	// stream may end with "/*". The star is the second part of the event's own stream: its namespace, or its node.
	stream string
	kinds  []log.Kind
}

func changes(stream string, kinds ...log.Kind) change { return change{stream, kinds} }

// Changes that several kinds of events make.
var (
	allocations = changes("service", log.KindServiceSet) // addresses and node ports go to services that wait
	l2Owners    = changes("cluster/addresses", log.KindAddressesMoved)
	selected    = changes("backends/*", log.KindBackendsChanged) // services select endpoints
	lists       = changes("backends/*", log.KindBackendsChanged, log.KindBackendsDeleted)
	anyBackends = changes("backends", log.KindBackendsChanged)
	names       = changes("dns", log.KindDNSChanged, log.KindDNSCollected)
	credentials = changes("credential", log.KindCredentialRevoked)
	remoteRows  = changes("clustermesh", log.KindClusterChanged)
)

// cause has what events of some kinds may change besides their own object.
type cause struct {
	folder  string // has the streams of these events
	kinds   []log.Kind
	changes []change
}

// causes is the one place that says what an event touches. It knows no state, so it names all that the event may
// change. TestAFilterMissesNoChange compares it with the state. The changes of objects-restored follow from its objects.
var causes = []cause{
	{"namespace", []log.Kind{log.KindNamespaceSet}, []change{changes("endpoint/*", log.KindEndpointUpdated)}},
	{"endpoint", []log.Kind{log.KindEndpointCreated, log.KindEndpointDeleted}, []change{selected, names}},
	{"endpoint", []log.Kind{log.KindEndpointUpdated}, []change{selected}},
	{"endpoint", []log.Kind{log.KindWorkloadSet},
		[]change{changes(ownStream, log.KindEndpointUpdated, log.KindEndpointDeleted), selected, names}},
	{"node", []log.Kind{log.KindNodeJoined}, []change{changes("cluster/corrections", log.KindCorrectionsEnabled)}},
	{"node", []log.Kind{log.KindNodeJoined}, []change{changes("cluster/upgrade", log.KindUpgradeFinished)}},
	{"node", []log.Kind{log.KindNodeJoined, log.KindNodeUpdated}, []change{anyBackends, remoteRows}},
	// an address becomes free
	{"node", []log.Kind{log.KindNodeJoined, log.KindNodeUpdated, log.KindNodeLeft}, []change{allocations, l2Owners}},
	{"node", []log.Kind{log.KindNodeLabelled}, []change{changes(ownStream, log.KindNodeUpdated)}},
	{"node", []log.Kind{log.KindNodeLeft}, []change{
		changes("endpoint", log.KindEndpointDeleted), changes("encryption/*", log.KindNodeEncrypted),
		changes("condition/*", log.KindNodeAssessed), anyBackends, names, credentials,
	}},
	{"condition", []log.Kind{log.KindNodeAssessed}, []change{anyBackends}},
	{"encryption", []log.Kind{log.KindNodeEncrypted}, []change{changes("node/*", log.KindNodeUpdated)}},
	{"cluster/keys", []log.Kind{log.KindKeysRotated},
		[]change{changes("node", log.KindNodeUpdated), changes("encryption", log.KindNodeEncrypted)}},
	{"service", []log.Kind{log.KindServiceSet, log.KindServiceDeleted}, []change{allocations, l2Owners, lists}},
	{"backends", []log.Kind{log.KindBackendsDeleted}, []change{changes(ownStream, log.KindBackendsChanged)}},
	{"checks", []log.Kind{log.KindBackendsChecked}, []change{anyBackends}},
	{"edge", []log.Kind{log.KindEdgeSet, log.KindEdgeDeleted}, []change{allocations, l2Owners}},
	{"clustermesh", []log.Kind{log.KindClusterConnected, log.KindClusterDisconnected}, []change{changes(ownStream, log.KindClusterChanged)}},
	// its CA
	{"clustermesh", []log.Kind{log.KindClusterChanged, log.KindClusterChecked}, []change{changes(ownStream, log.KindClusterConnected)}},
	{"cluster/corrections", []log.Kind{log.KindCorrectionsEnabled},
		[]change{changes("backends", log.KindBackendsChanged, log.KindBackendsDeleted), allocations, l2Owners}},
	{"cluster/recovery", []log.Kind{log.KindClusterRecovered},
		[]change{changes("node", log.KindNodeUpdated), changes("backup", log.KindBackupRestored)}},
	{"credential", []log.Kind{log.KindCredentialIssued}, []change{credentials}}, // it removes the expired ones
	{"cluster/time", []log.Kind{log.KindTimeSetBack}, []change{credentials}},
	{"cluster/ca", []log.Kind{log.KindCARotated, log.KindCARetired}, []change{credentials}},
	{restoreFolder, []log.Kind{log.KindSnapshotRestored}, []change{
		changes("policy", log.KindPolicySet, log.KindPolicyDeleted),
		changes("namespace", log.KindNamespaceSet, log.KindNamespaceDeleted),
		changes("endpoint", log.KindEndpointUpdated),
	}},
}

const (
	// ownStream stands for the stream of the event.
	ownStream     = ""
	restoreFolder = "restore"
)

// changesOf has the changes in causes by the kind of event.
var changesOf = func() map[log.Kind][]change {
	all := map[log.Kind][]change{}
	for _, c := range causes {
		for _, k := range c.kinds {
			all[k] = append(all[k], c.changes...)
		}
	}
	return all
}()

// restoredAs has the kinds of events for which an object of a restore stands, by the kind of its table.
var restoredAs = func() map[string][]log.Kind {
	all := map[string][]log.Kind{}
	for _, t := range fsm.Tables() {
		if t.HasObjects() {
			all[t.Kind] = t.Undoable
		}
	}
	return all
}()

// in returns the stream or folder that an event in the stream own changes. If own is a folder without a second part,
// the result has the changes of all events in it.
func (c change) in(own string) string {
	if c.stream == ownStream {
		return own
	}
	folder, starred := strings.CutSuffix(c.stream, "/*")
	if _, rest, found := strings.Cut(own, "/"); starred && found {
		second, _, _ := strings.Cut(rest, "/")
		return folder + "/" + second
	}
	return folder
}

// follows reports whether the filter asks for one of the kinds, and for anything in a stream or folder.
func (f Filter) follows(stream string, kinds ...log.Kind) bool {
	return f.matchKind(kinds...) && (len(f.prefixes) == 0 || slices.ContainsFunc(f.prefixes, func(p string) bool {
		return inStream(stream, p) || inStream(strings.TrimSuffix(p, "/"), stream)
	}))
}

// followsChangeOf reports whether an event may change something besides its own object that the filter asks for.
func (f Filter) followsChangeOf(kind log.Kind, own string) bool {
	return slices.ContainsFunc(changesOf[kind], func(c change) bool { return f.follows(c.in(own), c.kinds...) })
}

// followsRestored reports whether a restore may change something that the filter asks for. If earlier events have
// staged a part of its objects, they may be any.
func (f Filter) followsRestored(r *eventpb.ObjectsRestored) bool {
	follows := func(table, stream string) bool {
		return slices.ContainsFunc(restoredAs[table], func(k log.Kind) bool { return f.follows(stream, k) || f.followsChangeOf(k, stream) })
	}
	if r.GetParts() > 0 {
		for table := range restoredAs {
			if follows(table, objectKinds[table].folder) {
				return true
			}
		}
	}
	return slices.ContainsFunc(r.GetObjects(), func(o *eventpb.Object) bool { return follows(o.Kind, o.Stream) })
}

// causeFolders returns the folders with the events that may change something that the filter asks for.
func (f Filter) causeFolders() (folders []string) {
	for _, c := range causes {
		if slices.ContainsFunc(c.changes, func(x change) bool { return x.stream != ownStream && f.follows(x.in(""), x.kinds...) }) {
			folders = append(folders, c.folder)
		}
	}
	if f.followsRestored(&eventpb.ObjectsRestored{Parts: 1}) {
		folders = append(folders, restoreFolder)
	}
	return folders
}
