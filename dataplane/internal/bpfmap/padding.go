package bpfmap

import (
	"reflect"
	"slices"
	"unsafe"
)

// WithoutUnreachable leaves out rows whose keys have padding that is not zero. No program finds such a row, but Go
// compares keys without their padding, so it would stand in for one that is missing. The arguments do not change.
func WithoutUnreachable[K, V any](keys []K, values []V) ([]K, []V) {
	padding := paddingOf(reflect.TypeFor[K](), 0, nil)
	unreachable := func(k *K) bool {
		bytes := unsafe.Slice((*byte)(unsafe.Pointer(k)), unsafe.Sizeof(*k))
		return slices.ContainsFunc(padding, func(at uintptr) bool { return bytes[at] != 0 })
	}
	for i := len(keys) - 1; i >= 0 && len(padding) > 0; i-- {
		if unreachable(&keys[i]) {
			keys, values = slices.Concat(keys[:i], keys[i+1:]), slices.Concat(values[:i], values[i+1:])
		}
	}
	return keys, values
}

// paddingOf appends the offsets of the bytes in blank fields, for a value that begins at an offset.
func paddingOf(t reflect.Type, offset uintptr, out []uintptr) []uintptr {
	if t.Kind() != reflect.Struct {
		return out
	}
	for f := range t.Fields() {
		if f.Name != "_" {
			out = paddingOf(f.Type, offset+f.Offset, out)
			continue
		}
		for i := range f.Type.Size() {
			out = append(out, offset+f.Offset+i)
		}
	}
	return out
}
