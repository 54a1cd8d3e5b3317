package fsm

import (
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

var requestTable = &Table{
	Name:        "requests",
	Kind:        "request",
	Owner:       OwnerBookkeeping,
	signedAs:    "requests",
	hashPending: (*State).hashPendingRequests,
	hash:        hashRequests,
	records:     requestRecords,
	count:       func(t *tables) (own, remote int) { return t.requests.len(), 0 },
	diff:        diffRequests,
}

var sessionTable = withRows(Table{
	Name:     "sessions",
	Kind:     "session",
	Owner:    OwnerBookkeeping,
	Events:   []log.Kind{log.KindSessionOpened},
	signedAs: "sessions",
}, manyRows[log.Revision, session]{
	in:         func(t *tables) *table[log.Revision, session] { return &t.sessions },
	writer:     func(w *writers) *tableWriter[log.Revision, session] { return &w.session },
	cached:     true,
	digestName: "session",
	canon:      canonSession,
	record: func(t *tables, x *session) *eventpb.SnapshotRecord {
		return &eventpb.SnapshotRecord{Record: &eventpb.SnapshotRecord_Session{Session: t.sessionPB(x)}}
	},
	row: func(x *session) Row {
		return Row{Name: fmt.Sprint(x.id), Revision: x.id}
	},
	text: sessionText,
})

var answersTable = withRows(Table{
	Name:     "answers of sessions",
	Kind:     "answers",
	Owner:    OwnerBookkeeping,
	signedAs: "answers",
}, manyRows[string, answers]{
	in:         func(t *tables) *table[string, answers] { return &t.answers },
	writer:     func(w *writers) *tableWriter[string, answers] { return &w.answers },
	cached:     true,
	digestName: "answers",
	canon:      canonAnswers,
	row: func(x *answers) Row {
		return Row{Name: fmt.Sprintf("%d %d", x.session, x.block*blockAnswers), Revision: slices.Max(x.revisions[:])}
	},
	text:    answersText,
	message: answersMessage,
})

var noteStreamTable = withRows(Table{
	Name:     "streams of notes",
	Kind:     "note-stream",
	Owner:    OwnerNote,
	Events:   []log.Kind{log.KindNote},
	signedAs: "notes",
}, manyRows[string, Note]{
	in:         func(t *tables) *table[string, Note] { return &t.notes },
	writer:     func(w *writers) *tableWriter[string, Note] { return &w.note },
	digestName: "note",
	canon:      canonNote,
	record: func(_ *tables, x *Note) *eventpb.SnapshotRecord {
		return &eventpb.SnapshotRecord{Record: &eventpb.SnapshotRecord_Note{Note: notePB(x)}}
	},
	row: func(x *Note) Row {
		return Row{Name: x.Stream, Stream: "note/" + x.Stream, Revision: x.Revision}
	},
	text: noteText,
})

var forgottenStreamsTable = withOneRow(Table{
	Name:     "forgotten streams of notes",
	Kind:     "forgotten-streams",
	Owner:    OwnerNote,
	signedAs: "notes",
}, oneRow{
	digestName: "forgotten-streams",
	canon:      func(t *tables) []byte { return t.forgotten.canon() },
	row: func(t *tables) Row {
		return Row{Name: "cluster", Revision: t.forgotten.revision}
	},
	text: func(t *tables) string { return fmt.Sprint("last forgotten at revision ", t.forgotten.revision) },
	message: func(t *tables) proto.Message {
		return &eventpb.SnapshotForgotten{Revision: uint64(t.forgotten.revision)}
	},
})

var credentialTable = withRows(Table{
	Name:     "credentials",
	Kind:     "credential",
	Owner:    OwnerCredential,
	Events:   []log.Kind{log.KindCredentialIssued, log.KindCredentialRevoked},
	signedAs: "credentials",
}, manyRows[string, Credential]{
	in:         func(t *tables) *table[string, Credential] { return &t.credentials },
	writer:     func(w *writers) *tableWriter[string, Credential] { return &w.credential },
	digestName: "credential",
	canon:      canonCredential,
	record: func(_ *tables, x *Credential) *eventpb.SnapshotRecord {
		return &eventpb.SnapshotRecord{Record: &eventpb.SnapshotRecord_Credential{Credential: credentialPB(x)}}
	},
	row: func(x *Credential) Row {
		return Row{Name: x.ID, Stream: "credential/" + x.ID, Revision: x.Revision}
	},
	text:    credentialText,
	message: credentialMessage,
})
