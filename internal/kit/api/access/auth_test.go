package access

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"syscall"
	"testing"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

func TestOnlyRootOwnerAndGroupAreLetIn(t *testing.T) {
	a := Authenticator{UID: 1000, Group: "no-such-group"}
	for _, tt := range []struct {
		name string
		cred *syscall.Ucred
		want connect.Code // 0: let in
	}{
		{"root", &syscall.Ucred{Uid: 0}, 0},
		{"the agent's user", &syscall.Ucred{Uid: 1000}, 0},
		{"another user", &syscall.Ucred{Uid: 1001, Gid: 1001}, connect.CodePermissionDenied},
		{"no credential", nil, connect.CodeUnauthenticated},
	} {
		t.Run(tt.name, func(t *testing.T) {
			actor, err := a.actor(tt.cred)
			switch {
			case tt.want == 0 && (err != nil || actor.Role != eventpb.Role_ROLE_ADMIN):
				t.Errorf("%+v, %v", actor, err)
			case tt.want != 0:
				if connect.CodeOf(err) != tt.want {
					t.Fatalf("got %v, want code %s", err, tt.want)
				}
			}
		})
	}
}

func TestGroupMembersAreLetIn(t *testing.T) {
	a := Authenticator{UID: 1000, Group: "root"} // gid 0 exists everywhere
	if _, err := a.actor(&syscall.Ucred{Uid: 4711, Gid: 0}); err != nil {
		t.Error(err)
	}
}

// Not everybody who may call may restore.
func TestWhoMayRestore(t *testing.T) {
	root := &syscall.Ucred{Uid: 0}
	own := &syscall.Ucred{Uid: 1000, Gid: 1000}
	member := &syscall.Ucred{Uid: 4711, Gid: 0} // of the group "root"
	for _, tt := range []struct {
		group, restorers string
		cred             *syscall.Ucred
		want             bool
	}{
		{"root", "", root, true},
		{"root", "", own, true},
		{"root", "", member, false},
		{"root", "no-such-group", member, false},
		{"root", "root", member, true},
		{"", "root", member, false}, // may not even call
	} {
		a := Authenticator{UID: 1000, Group: tt.group, Restorers: tt.restorers}
		if actor, _ := a.actor(tt.cred); actor.MayRestore != tt.want {
			t.Errorf("%+v of %+v: %t, want %t", tt.cred, a, actor.MayRestore, tt.want)
		}
	}
	// The server refuses before it reads the file. A dry run is allowed for everybody who may call.
	ctx := WithPeer(t.Context(), &Peer{Actor: Actor{Role: eventpb.Role_ROLE_ADMIN}})
	err := MayRestore(ctx, false)
	if connect.CodeOf(err) != connect.CodePermissionDenied || !strings.Contains(err.Error(), "--restore-group") {
		t.Errorf("a member of the group alone: %v", err)
	}
	if err := MayRestore(ctx, true); err != nil {
		t.Errorf("a dry run: %v", err)
	}
}

func TestEveryPathIsBehindTheCredential(t *testing.T) {
	reached := false
	h := Authenticator{UID: 1}.Authenticate(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { reached = true }))
	for _, path := range []string{"/", "/varve.v1.LogService/Append", "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo"} {
		w := httptest.NewRecorder()
		h.ServeHTTP(w, httptest.NewRequest(http.MethodPost, path, strings.NewReader("{}")))
		if reached || w.Code == http.StatusOK {
			t.Errorf("%s: reached %t, status %d", path, reached, w.Code)
		}
	}
}

// Members of the reader group can use only calls that change nothing.
func TestReadersOnlyRead(t *testing.T) {
	a := Authenticator{UID: 1000, Group: "no-such-group", Readers: "root"}
	reader, err := a.actor(&syscall.Ucred{Uid: 4711, Gid: 0})
	if err != nil || reader.Role != eventpb.Role_ROLE_READER {
		t.Fatalf("%+v, %v", reader, err)
	}
	both, _ := (Authenticator{UID: 1000, Group: "root", Readers: "root"}).actor(&syscall.Ucred{Uid: 4711, Gid: 0})
	if both.Role != eventpb.Role_ROLE_ADMIN {
		t.Errorf("a member of both groups: %+v", both)
	}
	reached := false
	h := a.Authenticate(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { reached = true }))
	for path, want := range map[string]bool{
		"/varve.v1.LogService/Read":            true,
		"/varve.v1.LogService/Subscribe":       true,
		"/varve.v1.AuditService/Why":           true,
		"/varve.v1.AgentService/Status":        true,
		"/varve.v1.FQDNService/ReadQuestions":  true,
		"/varve.v1.HTTPService/ReadRequests":   true,
		"/grpc.health.v1.Health/Check":         true,
		"/varve.v1.LogService/Append":          false,
		"/varve.v1.LogService/AppendStream":    false,
		"/varve.v1.PolicyService/Apply":        false,
		"/varve.v1.EndpointService/Delete":     false,
		"/varve.v1.SnapshotService/Restore":    false,
		"/varve.v1.LogService/Read/../Append":  false,
		"/varve.v1.LogService/NoSuchMethod":    false,
		"/varve.v1.LogService":                 false,
		"/debug/pprof/heap":                    false,
		"/":                                    false,
		"//varve.v1.LogService/Read":           false,
		"/varve.v1.LogService/Append?x=1/Read": false,
	} {
		reached = false
		r := httptest.NewRequest(http.MethodPost, path, strings.NewReader("{}"))
		r = r.WithContext(WithPeer(r.Context(), &Peer{Actor: reader}))
		h.ServeHTTP(httptest.NewRecorder(), r)
		if reached != want {
			t.Errorf("%s: reached %t, want %t", path, reached, want)
		}
	}
}

// A new method or kind of event is closed to delegates.
func TestDelegateIsRefusedEverythingElse(t *testing.T) {
	actor := Actor{Role: eventpb.Role_ROLE_DELEGATE, ID: "x", scope: &eventpb.Scope{
		Namespaces: []string{"shop", "default"}, Streams: []string{"deploy/shop"},
	}}
	var open []string
	protoregistry.GlobalFiles.RangeFilesByPackage("varve.v1", func(f protoreflect.FileDescriptor) bool {
		for i := range f.Services().Len() {
			service := f.Services().Get(i)
			for j := range service.Methods().Len() {
				procedure := fmt.Sprintf("/%s/%s", service.FullName(), service.Methods().Get(j).Name())
				if !ReadsOnly(procedure) && (Authenticator{}).Permit(actor, procedure) == nil {
					open = append(open, strings.TrimPrefix(procedure, "/varve.v1."))
				}
			}
		}
		return true
	})
	payloads := (*eventpb.Event)(nil).ProtoReflect().Descriptor().Oneofs().ByName("payload").Fields()
	for i := range payloads.Len() {
		e := &eventpb.Event{Actor: actor.Proto()}
		e.ProtoReflect().Mutable(payloads.Get(i))
		if log.Authorize(e) == nil {
			open = append(open, string(payloads.Get(i).Name()))
		}
		e.Actor.Role = eventpb.Role_ROLE_RESTORER
		if log.Authorize(e) == nil {
			t.Errorf("%s: a delegate got another role", payloads.Get(i).Name())
		}
	}
	slices.Sort(open)
	got := strings.Join(open, " ")
	want := "LogService/Append LogService/AppendStream ObjectService/Apply PolicyService/Apply PolicyService/Delete session_opened"
	if got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
