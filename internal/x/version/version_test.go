package version

import "testing"

func TestLinkedVersionWins(t *testing.T) {
	defer func(old string) { version = old }(version)
	version = "v1.2.3"
	if got := String(); got != "v1.2.3" {
		t.Errorf("String() = %q, want the version given at link time", got)
	}
}

func TestWithoutLinkedVersion(t *testing.T) {
	defer func(old string) { version = old }(version)
	version = ""
	if got := Get(); got.Version == "" || got.Version == "(devel)" || got.Go == "" || got.Platform == "" {
		t.Errorf("Get() = %+v, want every field that is always known", got)
	}
}

func TestIsBeforeLastRelease(t *testing.T) {
	for version, want := range map[string]bool{
		"560ccace":                           true,
		"560ccac-dirty":                      true,
		"v0.0.0-20261201000000-560ccace1234": true,
		LastRelease():                        false,
		"v9.0.0":                             false,
		"devel":                              false,
		"":                                   false,
	} {
		if got := IsBeforeLastRelease(version); got != want {
			t.Errorf("IsBeforeLastRelease(%q) = %t, want %t", version, got, want)
		}
	}
}
