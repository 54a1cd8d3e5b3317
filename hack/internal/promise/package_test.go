package promise

import (
	"strings"
	"testing"

	"github.com/varve-net/varve/internal/testkit/testbin"
	"github.com/varve-net/varve/internal/x/version"
)

// If a user and a new package have both changed a configuration file, dpkg asks which one to keep. An unattended
// upgrade then fails, with the new programs unpacked and the old agent running.
func TestThePackageKeepsItsConfigurationFile(t *testing.T) {
	const path = "deploy/package/config.yaml"
	if strings.TrimSpace(read(t, repository, path)) != testbin.ReleaseFile(t, version.LastRelease(), path) {
		t.Errorf("%s differs from that of the last release; undo the change, and explain the setting in the manual", path)
	}
}
