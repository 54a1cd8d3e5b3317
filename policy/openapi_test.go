package policy

import (
	"testing"

	"github.com/varve-net/varve/internal/x/openapi"
)

func TestEachFieldHasASchema(t *testing.T) {
	t.Parallel()
	var check func(path string, s openapi.Schema)
	check = func(path string, s openapi.Schema) {
		if s == nil {
			t.Errorf("%s has no schema; add it to openAPIOf, and raise schemaVersion in internal/kubernetes", path)
		}
		if item, ok := s["items"].(openapi.Schema); ok {
			check(path+"[]", item)
		}
		fields, _ := s["properties"].(openapi.Schema)
		for name, field := range fields {
			check(path+"."+name, field.(openapi.Schema))
		}
	}
	for _, kind := range []Kind{KindCiliumNetworkPolicy, KindCiliumCIDRGroup} {
		check(KindName(kind), openapi.Object(OpenAPI(kind)))
	}
}
