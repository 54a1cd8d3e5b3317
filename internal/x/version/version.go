// Package version has the version of this binary.
package version

import (
	"runtime"
	"runtime/debug"
)

// version is set at link time:
// -ldflags "-X github.com/varve-net/varve/internal/x/version.version=v1.2.3".
var version string

// Info describes a build.
type Info struct {
	Version  string `json:"version" yaml:"version"`   // "v1.2.3", or "devel" if it was not set
	Commit   string `json:"commit" yaml:"commit"`     // commit of the sources; "" if unknown
	Modified bool   `json:"modified" yaml:"modified"` // whether the sources had changes that were not committed
	Go       string `json:"go" yaml:"go"`
	Platform string `json:"platform" yaml:"platform"` // "linux/amd64"
}

// Get returns the build of this binary.
func Get() Info {
	info := Info{Version: version, Go: runtime.Version(), Platform: runtime.GOOS + "/" + runtime.GOARCH}
	bi, ok := debug.ReadBuildInfo()
	if !ok {
		bi = &debug.BuildInfo{}
	}
	for _, s := range bi.Settings {
		switch s.Key {
		case "vcs.revision":
			info.Commit = s.Value
		case "vcs.modified":
			info.Modified = s.Value == "true"
		}
	}
	if info.Version == "" {
		info.Version = bi.Main.Version
	}
	if info.Version == "" || info.Version == "(devel)" {
		info.Version = "devel"
	}
	return info
}

// String returns only the version.
func String() string { return Get().Version }
