package archtest

import (
	"fmt"
	"slices"
	"strings"
)

// CheckServices returns the imports that tie the API's services together, sorted. Only package server may import a
// service, and no package below internal/server/internal may import server.
func (im Imports) CheckServices() (breaches []string) {
	for pkg, imports := range im {
		for _, i := range imports {
			switch to := strings.TrimPrefix(i.Path, Module+"/"); {
			case within(to, "internal/server/internal/services") && pkg != "server":
				breaches = append(breaches, fmt.Sprintf("%s: imports the service %s; move what both need to a package of its own", pkg, to))
			case to == "server" && within(pkg, "internal/server/internal"):
				breaches = append(breaches, fmt.Sprintf("%s: imports server; add a field for what it needs, and set it in internal/server/wire.go", pkg))
			}
		}
	}
	slices.Sort(breaches)
	return breaches
}
