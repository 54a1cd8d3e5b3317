package archtest

import (
	"strings"
	"testing"
)

func TestCheckServicesFindsBreaches(t *testing.T) {
	t.Parallel()
	of := func(pkg string) []Import { return []Import{{Path: Module + "/" + pkg}} }
	for want, imports := range map[string]Imports{
		"internal/server/internal/services/aapi: imports the service": {
			"internal/server/internal/services/aapi": of("internal/server/internal/services/bapi"), "server": of("internal/server/internal/services/bapi"),
		},
		"internal/server/internal/x: imports the service": {
			"internal/server/internal/x": of("internal/server/internal/services/aapi"), "internal/server/internal/services/aapi": of("internal/server/internal/y"),
		},
		"internal/server/internal/x: imports server": {"internal/server/internal/x": of("server"), "internal/server/offline": of("server")},
	} {
		if got := imports.CheckServices(); len(got) != 1 || !strings.HasPrefix(got[0], want) {
			t.Errorf("%q, want only %q", got, want)
		}
	}
}
