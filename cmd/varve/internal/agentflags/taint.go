package agentflags

import (
	"errors"
	"fmt"
	"strings"

	"k8s.io/apimachinery/pkg/api/validate/content"

	"github.com/varve-net/varve/internal/agent"
)

// isTaintKey is the schema for what checkTaint accepts.
const isTaintKey = `pattern: '^([a-z0-9]([-a-z0-9.]{0,251}[a-z0-9])?/)?[0-9A-Za-z]([-\w.]{0,61}[0-9A-Za-z])?$',
	not: {type: string, pattern: '^node(\.cloudprovider|-role)?\.kubernetes\.io/'}`

// checkTaint refuses a key that no taint can have, and those of Kubernetes' own taints.
func (f *Agent) checkTaint(*agent.Config) error {
	if !f.Given("agent-not-ready-taint-key") {
		return nil
	}
	if !f.kube {
		return errors.New("agent-not-ready-taint-key: works only with --kubernetes")
	}
	if len(content.IsLabelKey(f.taintKey)) > 0 {
		return fmt.Errorf("agent-not-ready-taint-key: %q; give the key of a taint without value and effect, such as example.com/not-ready",
			f.taintKey)
	}
	switch prefix, _, _ := strings.Cut(f.taintKey, "/"); prefix {
	case "node.kubernetes.io", "node.cloudprovider.kubernetes.io", "node-role.kubernetes.io":
		return fmt.Errorf("agent-not-ready-taint-key: %q is a taint of Kubernetes, which varve must not remove; choose another key", f.taintKey)
	}
	return nil
}
