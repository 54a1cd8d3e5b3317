package agentflags

import (
	"io"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/varve-net/varve/internal/agent"
	"github.com/varve-net/varve/internal/proxy/dns"
)

func TestEdgeFlagsAreChecked(t *testing.T) {
	t.Parallel()
	for args, want := range map[string]string{
		"--enable-lb-ipam=false":                                "enable-lb-ipam: it works only with --kubernetes",
		"--kubernetes --k8s-api-server-urls=http://api.example": "is no URL of an API server",
		"--kubernetes --k8s-client-qps=-1":                      "give positive numbers",
	} {
		var f Agent
		var cfg agent.Config
		cmd := &cobra.Command{}
		f.AddAll(cmd, &cfg, new(Proxy), new(dns.Config), "")
		if err := cmd.ParseFlags(strings.Fields(args)); err != nil {
			t.Fatal(err)
		}
		if err := f.Fill(&cfg, io.Discard); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", args, err, want)
		}
	}
}
