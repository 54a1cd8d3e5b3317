package agentcmd

import (
	"errors"
	"fmt"
	"io/fs"

	"github.com/varve-net/varve/policy/policytest"
)

// NewKernelEngine returns the engine "bpf" of `varve policy test`.
func NewKernelEngine() (policytest.Engine, error) {
	e, err := policytest.NewKernel()
	if errors.Is(err, fs.ErrPermission) {
		return nil, fmt.Errorf("%w; run as root, or with --engine tables", err)
	}
	return e, err
}
