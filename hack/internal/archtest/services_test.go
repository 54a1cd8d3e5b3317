package archtest

import (
	"strings"
	"testing"
)

func TestCheckServicesFindsBreaches(t *testing.T) {
	t.Parallel()
	of := func(pkg string) []Import { return []Import{{Path: Module + "/" + pkg}} }
	for want, imports := range map[string]Imports{
		"server/internal/services/aapi: imports the service": {
			"server/internal/services/aapi": of("server/internal/services/bapi"), "server": of("server/internal/services/bapi"),
		},
		"server/internal/x: imports the service": {
			"server/internal/x": of("server/internal/services/aapi"), "server/internal/services/aapi": of("server/internal/y"),
		},
		"server/internal/x: imports server": {"server/internal/x": of("server"), "server/offline": of("server")},
	} {
		if got := imports.CheckServices(); len(got) != 1 || !strings.HasPrefix(got[0], want) {
			t.Errorf("%q, want only %q", got, want)
		}
	}
}
