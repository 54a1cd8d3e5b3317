package main

import "testing"

func TestOverwrite(t *testing.T) {
	t.Parallel()
	for arg, want := range map[string]string{
		"--token=abc":                          "--token=xxx",
		"--jetstream=nats://u:p@a,tls://t@b:1": "--jetstream=nats://xxx@a,tls://x@b:1",
		"https://example.org/@path":            "https://example.org/@path",
	} {
		text := []byte(arg)
		if overwrite(text, false); string(text) != want {
			t.Errorf("%s becomes %s, want %s", arg, text, want)
		}
	}
}
