package servicespec

import (
	"math"
	"reflect"

	"github.com/varve-net/varve/internal/x/openapi"
	"github.com/varve-net/varve/log/eventpb"
)

// VIPConfigOpenAPI returns the schema of the spec for the CRD of a pool, an L2 policy or an object of BGP.
func VIPConfigOpenAPI(kind eventpb.EdgeKind) map[string]any {
	return openAPIOf(map[eventpb.EdgeKind]reflect.Type{
		eventpb.EdgeKind_ADDRESS_POOL:      reflect.TypeFor[poolSpec](),
		eventpb.EdgeKind_L2_POLICY:         reflect.TypeFor[l2Spec](),
		eventpb.EdgeKind_BGP_CLUSTER:       reflect.TypeFor[bgpClusterSpec](),
		eventpb.EdgeKind_BGP_PEER_CONFIG:   reflect.TypeFor[bgpPeerSpec](),
		eventpb.EdgeKind_BGP_ADVERTISEMENT: reflect.TypeFor[bgpAdvertisementSpec](),
		eventpb.EdgeKind_BGP_OVERRIDE:      reflect.TypeFor[bgpOverrideSpec](),
	}[kind])
}

// openAPIOf returns the schema of the values that are decoded into a type.
func openAPIOf(t reflect.Type) openapi.Schema {
	switch t.Kind() {
	case reflect.Pointer:
		return openAPIOf(t.Elem())
	case reflect.Struct:
		fields := openapi.Schema{"description": openapi.String()} // the decoder passes over it
		for field := range t.Fields() {
			fields[field.Tag.Get("yaml")] = openAPIOf(field.Type)
		}
		return openapi.Object(fields)
	case reflect.Slice:
		return openapi.Schema{"type": "array", "items": openAPIOf(t.Elem())}
	case reflect.Map:
		return openapi.Labels()
	case reflect.String:
		return openapi.String()
	case reflect.Bool:
		return openapi.Bool()
	case reflect.Uint32:
		return openapi.NumberOr(math.MaxUint32, "^[0-9]+$")
	default:
		return openapi.Anything()
	}
}
