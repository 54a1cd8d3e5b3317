package plugin

import (
	"slices"
	"testing"

	"github.com/containernetworking/cni/pkg/skel"
)

func TestWantedAddresses(t *testing.T) {
	for _, tt := range []struct {
		args, conf string
		want       []string
	}{
		{"IgnoreUnknown=1;K8S_POD_NAME=web", `{}`, nil},
		{"IgnoreUnknown=1;K8S_POD_NAME=web;IP=10.244.0.10", `{}`, []string{"10.244.0.10"}}, // podman run --ip
		{"IP=10.244.0.10/24,fd00::a", `{}`, []string{"10.244.0.10/24", "fd00::a"}},
		{"IP=10.244.0.10", `{"runtimeConfig": {"ips": ["10.244.0.11"]}}`, []string{"10.244.0.11"}},
	} {
		c, err := newCall(&skel.CmdArgs{Args: tt.args, StdinData: []byte(tt.conf)})
		if err != nil {
			t.Fatal(err)
		}
		if got := c.wantedAddresses(); !slices.Equal(got, tt.want) {
			t.Errorf("%s and %s: got %q, want %q", tt.args, tt.conf, got, tt.want)
		}
	}
}
