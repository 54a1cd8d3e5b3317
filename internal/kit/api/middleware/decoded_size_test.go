package middleware

import (
	"bytes"
	"runtime"
	"strings"
	"testing"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/x/decodedsize"
	"github.com/varve-net/varve/log/eventpb"
)

// fieldPath leads from a request to a list or a map.
type fieldPath []protoreflect.FieldDescriptor

// listsIn returns one path to each list or map below a type that is not in seen.
func listsIn(d protoreflect.MessageDescriptor, seen map[protoreflect.FullName]bool) (all []fieldPath) {
	if seen[d.FullName()] {
		return nil
	}
	seen[d.FullName()] = true
	for i := range d.Fields().Len() {
		f := d.Fields().Get(i)
		if f.IsList() || f.IsMap() {
			all = append(all, fieldPath{f})
		}
		if f.Message() != nil && !f.IsMap() {
			for _, below := range listsIn(f.Message(), seen) {
				all = append(all, append(fieldPath{f}, below...))
			}
		}
	}
	return all
}

// filled returns a request in both encodings whose list has n of the smallest items.
func (p fieldPath) filled(n int) (binary, text []byte) {
	last := p[len(p)-1]
	binary = bytes.Repeat(protowire.AppendBytes(protowire.AppendTag(nil, last.Number(), protowire.BytesType), nil), n)
	open, item, end := "[", "0,", "0]"
	switch {
	case last.IsMap():
		open, item, end = "{", `"":0,`, `"":0}`
	case last.Message() != nil:
		item, end = "{},", "{}]"
	}
	json := `{"` + last.JSONName() + `":` + open + strings.Repeat(item, n-1) + end + "}"
	for i := len(p) - 2; i >= 0; i-- {
		binary = protowire.AppendBytes(protowire.AppendTag(nil, p[i].Number(), protowire.BytesType), binary)
		if p[i].IsList() {
			json = "[" + json + "]"
		}
		json = `{"` + string(p[i].Name()) + `":` + json + "}"
	}
	return binary, []byte(json)
}

func (p fieldPath) String() string {
	var names []string
	for _, f := range p {
		names = append(names, string(f.Name()))
	}
	return strings.Join(names, ".")
}

var binaryDecoder = binaryCodec{api.Codec().(fullCodec)} //nolint:forcetypeassert // a panic fails the test

func allocated(fn func()) uint64 {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	fn()
	runtime.ReadMemStats(&after)
	return after.TotalAlloc - before.TotalAlloc
}

func wantRefusal(t *testing.T, request proto.Message, list fieldPath) {
	t.Helper()
	const listItemBytes = 32 // the least that the count takes for an item
	binary, text := list.filled(decodedsize.MaxBytes/listItemBytes + 1)
	for encoding, decode := range map[string]func() error{
		"protobuf": func() error { return binaryDecoder.Unmarshal(binary, request) },
		"JSON":     func() error { return JSONCodec{}.Unmarshal(text, request) },
	} {
		var err error
		used := allocated(func() { err = decode() })
		want := list.String() + ": too many items: the decoded message would take more than 128 MiB; send fewer at once"
		if err == nil || err.Error() != want || used > 4<<20 {
			t.Errorf("%T in %s, after %d bytes: %.200v; want: %s", request, encoding, used, err, want)
		}
	}
}

func TestMillionsOfItemsAreRefusedWithoutDecoding(t *testing.T) { //nolint:paralleltest // it counts the allocations of the process
	some := map[string]proto.Message{
		"events": &varvev1.AppendRequest{}, "groups.events": &varvev1.AppendStreamRequest{}, "revisions": &varvev1.RevertRequest{},
		"labels": &varvev1.ApplyNamespaceRequest{}, "events.policy_set.specs": &varvev1.AppendRequest{}, "witnesses": &varvev1.VerifyRequest{},
	}
	for name, request := range some {
		for _, list := range listsIn(request.ProtoReflect().Descriptor(), map[protoreflect.FullName]bool{}) {
			if list.String() == name {
				wantRefusal(t, request, list)
				delete(some, name)
			}
		}
	}
	if len(some) > 0 {
		t.Errorf("no such lists: %v", some)
	}
}

// This is the test above for each list in each call.
func TestEachListOfEachCallIsCounted(t *testing.T) { //nolint:paralleltest // it counts the allocations of the process
	seen, lists := map[protoreflect.FullName]bool{}, 0
	protoregistry.GlobalFiles.RangeFilesByPackage("varve.v1", func(file protoreflect.FileDescriptor) bool {
		for i := range file.Services().Len() {
			methods := file.Services().Get(i).Methods()
			for j := range methods.Len() {
				request, err := protoregistry.GlobalTypes.FindMessageByName(methods.Get(j).Input().FullName())
				if err != nil {
					t.Fatal(err)
				}
				for _, list := range listsIn(request.Descriptor(), seen) {
					wantRefusal(t, request.New().Interface(), list)
					lists++
				}
			}
		}
		return true
	})
	if lists < 100 {
		t.Errorf("only %d lists were found", lists)
	}
}

// The largest group of events is far from the limit, whatever its texts contain.
func TestALargeAppendIsDecoded(t *testing.T) {
	t.Parallel()
	want := new(varvev1.AppendRequest)
	for range 4096 {
		set := &eventpb.NamespaceSet{Name: strings.Repeat(`[{\"`, 200) + `\`, Labels: map[string]string{`"`: "{{", "b": ""}}
		want.Events = append(want.Events, &eventpb.Event{Payload: &eventpb.Event_NamespaceSet{NamespaceSet: set}})
	}
	for _, codec := range []connect.Codec{binaryDecoder, JSONCodec{}} {
		b, err := codec.Marshal(want)
		got := new(varvev1.AppendRequest)
		if err == nil {
			err = codec.Unmarshal(b, got)
		}
		if err != nil || !proto.Equal(got, want) {
			t.Errorf("%T: %v", codec, err)
		}
	}
}
