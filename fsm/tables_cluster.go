package fsm

import (
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

var settingsTable = withOneRow(Table{
	Name:     "settings",
	Kind:     "settings",
	Owner:    OwnerApplied,
	Events:   []log.Kind{log.KindClusterConfigured},
	objects:  settingsObjects(),
	signedAs: "settings",
	records:  settingsRecords,
}, oneRow{
	digestName: "settings",
	canon:      (*tables).canonSettings,
	row: func(t *tables) Row {
		return Row{Name: "cluster", Stream: "cluster/settings", Revision: t.settings.Revision}
	},
	text:    settingsText,
	message: func(t *tables) proto.Message { return settingsPB(t.settings) },
})

var correctionsTable = withOneRow(Table{
	Name:     "corrections",
	Kind:     "corrections",
	Owner:    OwnerReported,
	Events:   []log.Kind{log.KindCorrectionsEnabled},
	signedAs: "settings",
}, oneRow{
	digestName: "corrections",
	canon:      func(t *tables) []byte { return t.correctedAt.canon() },
	row: func(t *tables) Row {
		return Row{Name: "cluster", Stream: "cluster/corrections", Revision: slices.Max(t.correctedAt[:])}
	},
	text:    correctionsText,
	message: func(t *tables) proto.Message { return &eventpb.SnapshotHeader{Corrections: t.correctedAt.pb()} },
})

var recoveryTable = withOneRow(Table{
	Name:     "recoveries",
	Kind:     "recovery",
	Owner:    OwnerReported,
	Events:   []log.Kind{log.KindClusterRecovered},
	signedAs: "settings",
}, oneRow{
	digestName: "recovery",
	canon:      func(t *tables) []byte { return t.recovery.canon() },
	row: func(t *tables) Row {
		return Row{Name: "cluster", Stream: "cluster/recovery", Revision: t.recovery.Revision}
	},
	text:    func(t *tables) string { return fmt.Sprint("epoch ", t.recovery.Epoch) },
	message: func(t *tables) proto.Message { return t.recovery.pb() },
})

// People see the parts of a restore as one row.
var restoreTable = withRows(*withOneRow(Table{
	Name:     "restores",
	Kind:     "restore",
	Owner:    OwnerApplied,
	Events:   []log.Kind{log.KindSnapshotStaged, log.KindSnapshotRestored, log.KindSnapshotAbandoned, log.KindObjectsRestored},
	Undoable: []log.Kind{log.KindSnapshotRestored, log.KindObjectsRestored},
	signedAs: "restore",
}, oneRow{
	canon:   canonRestore,
	row:     restoreRow,
	text:    restoreText,
	message: restoreMessage,
}), manyRows[uint32, part]{
	in:         func(t *tables) *table[uint32, part] { return &t.parts },
	writer:     func(w *writers) *tableWriter[uint32, part] { return &w.part },
	digestName: "part",
	canon:      canonPart,
	record: func(_ *tables, x *part) *eventpb.SnapshotRecord {
		return &eventpb.SnapshotRecord{Record: &eventpb.SnapshotRecord_Part{Part: partPB(x)}}
	},
})

var timeTable = withOneRow(Table{
	Name:     "set-backs of the time",
	Kind:     "time",
	Owner:    OwnerReported,
	Events:   []log.Kind{log.KindTimeSetBack},
	signedAs: "settings",
}, oneRow{
	digestName: "set-backs",
	canon:      (*tables).canonSetBacks,
	row: func(t *tables) Row {
		return Row{Name: "cluster", Stream: "cluster/time", Revision: t.lastSetBack()}
	},
	text:    func(t *tables) string { return fmt.Sprint("last set back at revision ", t.lastSetBack()) },
	message: func(t *tables) proto.Message { return &eventpb.SnapshotHeader{SetBacks: t.setBacksPB()} },
})

var caTable = withOneRow(Table{
	Name:     "rotations of the CA",
	Kind:     "ca",
	Owner:    OwnerCredential,
	Events:   []log.Kind{log.KindCARotated, log.KindCARetired},
	signedAs: "settings",
}, oneRow{
	digestName: "rotation",
	canon:      func(t *tables) []byte { return t.rotation.canon() },
	row: func(t *tables) Row {
		return Row{Name: "cluster", Stream: "cluster/ca", Revision: t.rotation.revision()}
	},
	text:    func(t *tables) string { return t.rotation.text() },
	message: func(t *tables) proto.Message { return t.rotation.pb() },
})

var upgradeTable = withOneRow(Table{
	Name:     "finished upgrades",
	Kind:     "upgrade",
	Owner:    OwnerReported,
	Events:   []log.Kind{log.KindUpgradeFinished},
	signedAs: "settings",
}, oneRow{
	digestName: "upgrade",
	canon:      func(t *tables) []byte { return t.upgrade.canon() },
	row: func(t *tables) Row {
		return Row{Name: "cluster", Stream: "cluster/upgrade", Revision: t.upgrade.Revision}
	},
	text:    func(t *tables) string { return "all features of version " + t.upgrade.Version },
	message: func(t *tables) proto.Message { return t.upgrade.pb() },
})
