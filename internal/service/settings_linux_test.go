package service

import (
	"strings"
	"testing"

	"github.com/varve-net/varve/dataplane"
	"github.com/varve-net/varve/internal/kit/node"
	"github.com/varve-net/varve/internal/kit/setting"
	"github.com/varve-net/varve/internal/x/cniconf"
)

func TestPassiveNodeDoesNotReplaceKubeProxy(t *testing.T) {
	check := func(services *dataplane.ServiceSpec) error {
		var problems setting.Problems
		new(agent).checkSettings(&node.Config{CNI: &node.CNI{Chaining: cniconf.ChainPassive}, Services: services}, &problems)
		return problems.Err()
	}
	if err := check(nil); err != nil {
		t.Errorf("beside kube-proxy: %v", err)
	}
	err := check(new(dataplane.ServiceSpec))
	if err == nil || !strings.Contains(err.Error(), "passive needs kube-proxy-replacement=false") {
		t.Errorf("instead of kube-proxy: got %v, want a refusal", err)
	}
}
