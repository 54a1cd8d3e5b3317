package restore

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"time"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/varve-net/varve/fsm"
)

// fieldsOf returns the fields of a message that are set. Addresses and times are text. Without withRevisions it leaves
// out the revisions at which the row was created and changed.
func fieldsOf(m protoreflect.Message, withRevisions bool) object {
	out := object{}
	m.Range(func(f protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		name := strings.TrimSuffix(f.JSONName(), "UnixNs")
		isRevision := name == "revision" || name == "createdRevision" || name == "identityRevision"
		switch {
		case isRevision && !withRevisions:
		case f.IsList():
			items := make([]any, v.List().Len())
			for i := range items {
				items[i] = valueOf(f, v.List().Get(i))
			}
			out[name] = items
		case f.IsMap():
			entries := object{}
			v.Map().Range(func(k protoreflect.MapKey, v protoreflect.Value) bool {
				entries[k.String()] = valueOf(f.MapValue(), v)
				return true
			})
			out[name] = entries
		default:
			out[name] = valueOf(f, v)
		}
		return true
	})
	return out
}

func valueOf(f protoreflect.FieldDescriptor, v protoreflect.Value) any {
	switch name := string(f.Name()); {
	case f.Kind() == protoreflect.MessageKind:
		return fieldsOf(v.Message(), true)
	case f.Kind() == protoreflect.BytesKind:
		return bytesText(name, v.Bytes())
	case f.Kind() == protoreflect.EnumKind:
		if known := f.Enum().Values().ByNumber(v.Enum()); known != nil {
			return known.Name()
		}
	case strings.HasSuffix(name, "_unix_ns") && v.Int() == fsm.UntilClosed:
		return "when it is closed"
	case strings.HasSuffix(name, "_unix_ns"):
		return Time(v.Int())
	}
	return v.Interface()
}

// Time writes nanoseconds since the Unix epoch in UTC.
func Time(unixNS int64) string { return time.Unix(0, unixNS).UTC().Format(time.RFC3339Nano) }

func bytesText(field string, b []byte) string {
	a, fits := netip.AddrFromSlice(b)
	isAddress := strings.Contains(field, "address") || strings.HasSuffix(field, "_ips") || field == "reported"
	switch {
	case fits && isAddress:
		return a.String()
	case field == "mac":
		return net.HardwareAddr(b).String()
	case len(b) > sha256.Size:
		return fmt.Sprintf("%d bytes with SHA-256 %x", len(b), sha256.Sum256(b))
	}
	return hex.EncodeToString(b)
}
