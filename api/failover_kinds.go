package api

import (
	"crypto/rand"
	"reflect"
	"strings"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/descriptorpb"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/internal/x/socket"
)

// callKind says when a call may go to another server.
type callKind int

const (
	// changesOnce is a write that goes on only if the first server has certainly done nothing. Unknown calls are of this kind.
	changesOnce callKind = iota
	// changesWithID is a write whose repeat the log recognises.
	changesWithID
	// changesNode is a write that belongs to one machine. The caller must name that machine.
	changesNode
	// reads may be repeated anywhere.
	reads
	// follows is a read of what happens from now on. A repeat would leave a gap.
	follows
)

func (k callKind) writes() bool     { return k != reads && k != follows }
func (k callKind) repeatable() bool { return k == reads || k == changesWithID }

// callKinds has the calls whose kind does not follow from their description. A test fails if one that writes is missing.
var callKinds = map[string]callKind{
	varvev1connect.LogServiceAppendProcedure: changesWithID, // its events have the ids

	varvev1connect.AdoptionServiceTryProcedure:            changesOnce,
	varvev1connect.CertificateServiceCreateProcedure:      changesOnce,
	varvev1connect.CertificateServiceRevokeProcedure:      changesOnce,
	varvev1connect.ClusterMeshServiceConnectProcedure:     changesOnce,
	varvev1connect.ClusterMeshServiceDisconnectProcedure:  changesOnce,
	varvev1connect.ClusterMeshServiceExportProcedure:      changesOnce,
	varvev1connect.ClusterMeshServiceInviteProcedure:      changesOnce,
	varvev1connect.ClusterServiceAddNodeRangeProcedure:    changesOnce,
	varvev1connect.ClusterServiceCreateTokenProcedure:     changesOnce,
	varvev1connect.ClusterServiceFinishUpgradeProcedure:   changesOnce,
	varvev1connect.ClusterServiceRemoveNodeProcedure:      changesOnce,
	varvev1connect.ClusterServiceRetireCAProcedure:        changesOnce,
	varvev1connect.ClusterServiceRevokeTokenProcedure:     changesOnce,
	varvev1connect.ClusterServiceRotateCAProcedure:        changesOnce,
	varvev1connect.ClusterServiceSpreadAddressesProcedure: changesOnce,
	varvev1connect.EndpointServiceConfigureProcedure:      changesOnce,
	varvev1connect.EndpointServiceSetLabelsProcedure:      changesOnce,
	varvev1connect.LogServiceAppendStreamProcedure:        changesOnce, // an Appender sends its groups again by itself
	varvev1connect.ServiceServiceExportProcedure:          changesOnce,
	varvev1connect.SnapshotServiceRestoreProcedure:        changesOnce, // the client keeps no copy of the file

	varvev1connect.ClusterServiceHandOverProcedure:  changesNode,
	varvev1connect.EndpointServiceAddProcedure:      changesNode,
	varvev1connect.EndpointServiceCollectProcedure:  changesNode,
	varvev1connect.EndpointServiceDeleteProcedure:   changesNode,
	varvev1connect.LogServiceBackupKeysProcedure:    changesNode,
	varvev1connect.LogServiceConfirmBackupProcedure: changesNode,
	varvev1connect.LogServiceRecordBackupProcedure:  changesNode,

	varvev1connect.DatapathServiceMonitorProcedure: follows,
	varvev1connect.LogServiceSubscribeProcedure:    follows,
}

const requestIDField = "request_id"

// kindOf returns the kind of a call. request is its first message. If that is nil, the call cannot get a request id.
func kindOf(procedure string, request any) callKind {
	if r, ok := request.(interface{ GetDryRun() bool }); ok && r.GetDryRun() {
		return reads
	}
	if r, ok := request.(interface{ GetFollow() bool }); ok && r.GetFollow() {
		return follows
	}
	if r, ok := request.(*varvev1.ConfigureEndpointRequest); ok && r.PolicyAuditMode == nil && r.SockOps == nil {
		return reads
	}
	kind, listed := callKinds[procedure]
	if !listed {
		kind = describedKind(procedure)
	}
	if kind == changesWithID && request == nil {
		return changesOnce
	}
	return kind
}

// isRead reports whether a call changes nothing, whatever its request is.
func isRead(procedure string) bool { return !kindOf(procedure, nil).writes() }

// describedKind returns the kind that follows from a call's description in its protobuf file.
func describedKind(procedure string) callKind {
	name := strings.ReplaceAll(strings.TrimPrefix(procedure, "/"), "/", ".")
	found, _ := protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName(name)) // an unknown call is never repeated
	method, ok := found.(protoreflect.MethodDescriptor)
	if !ok {
		return changesOnce
	}
	options, _ := method.Options().(*descriptorpb.MethodOptions)
	switch {
	case options.GetIdempotencyLevel() == descriptorpb.MethodOptions_NO_SIDE_EFFECTS:
		return reads
	case method.Input().Fields().ByName(requestIDField) != nil:
		return changesWithID
	}
	return changesOnce
}

// requestWithIDs returns a copy of a request with request ids. The caller may use the original for another change.
func requestWithIDs(r connect.AnyRequest) connect.AnyRequest {
	message := proto.Clone(r.Any().(proto.Message))
	addIDs(message)
	original := reflect.ValueOf(r).Elem() // a connect.Request, whose type parameter is not known here
	request := reflect.New(original.Type())
	request.Elem().Set(original)
	request.Elem().FieldByName("Msg").Set(reflect.ValueOf(message))
	return request.Interface().(connect.AnyRequest)
}

// addIDs gives a message a random request id, unless it has one. In an append without a session, each event gets one.
func addIDs(message proto.Message) {
	if group, ok := message.(*varvev1.AppendRequest); ok {
		if group.Session == 0 {
			for _, e := range group.Events {
				addIDs(e)
			}
		}
		return
	}
	m := message.ProtoReflect()
	field := m.Descriptor().Fields().ByName(requestIDField)
	if m.Get(field).String() == "" {
		m.Set(field, protoreflect.ValueOfString(socket.GeneratedID+rand.Text()))
	}
}

// hideOwnRepeats gives the events of an append, which the client has repeated by itself, their first outcome.
func hideOwnRepeats(request, response any) {
	group, ok := request.(*varvev1.AppendRequest)
	if !ok {
		return
	}
	for i, r := range response.(*varvev1.AppendResponse).Results {
		if i < len(group.Events) && group.Events[i].GetRequestId() == "" {
			restoreFirstOutcome(r)
		}
	}
}
