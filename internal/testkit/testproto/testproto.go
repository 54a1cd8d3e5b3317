// Package testproto says which protobuf fields a release knows. It reads them from the git history.
package testproto

import (
	"testing"

	"github.com/bufbuild/protocompile"
	"github.com/bufbuild/protocompile/walk"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/varve-net/varve/internal/testkit/testbin"
)

// ReleaseFields returns the full names of all that a release declares in the protobuf files of events and flows, such as
// "varve.event.v1.NodeJoined.zone" and "varve.event.v1.Tier.TIER_ADMIN".
func ReleaseFields(t testing.TB, commit string) map[string]bool {
	t.Helper()
	flows, err := testbin.ReleasePath(commit, "flowpb/flow.proto")
	if err != nil {
		t.Fatal(err)
	}
	paths := []string{"log/eventpb/event.proto", flows}
	texts := map[string]string{}
	for _, path := range paths {
		texts[path] = testbin.ReleaseFile(t, commit, path)
	}
	source := &protocompile.SourceResolver{Accessor: protocompile.SourceAccessorFromMap(texts)}
	compiler := protocompile.Compiler{Resolver: protocompile.WithStandardImports(source)}
	files, err := compiler.Compile(t.Context(), paths...)
	if err != nil {
		t.Fatalf("release %s: %v", commit, err)
	}
	names := map[string]bool{}
	for _, file := range files {
		err := walk.Descriptors(file, func(d protoreflect.Descriptor) error {
			// The full name of an enum's value would lack the enum.
			names[string(d.Parent().FullName().Append(d.Name()))] = true
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	return names
}

// ReleaseReads reports whether a release knows all given fields of events, such as "NodeJoined.zone".
func ReleaseReads(t testing.TB, commit string, fields []string) bool {
	t.Helper()
	known := ReleaseFields(t, commit)
	for _, field := range fields {
		if !known["varve.event.v1."+field] {
			return false
		}
	}
	return true
}
