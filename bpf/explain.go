package bpf

import (
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"
	"github.com/cilium/ebpf/btf"
	"github.com/cilium/ebpf/features"
	"golang.org/x/sys/unix"
)

// kernelError is one sentence about why a kernel does not take the programs. It wraps the loader's error, which has
// the verifier's log.
type kernelError struct {
	sentence string
	cause    error
}

func (e *kernelError) Error() string { return e.sentence }
func (e *kernelError) Unwrap() error { return e.cause }

var (
	// unknownHelper matches what verifiers say about a helper that they lack, or do not offer to this kind of program.
	unknownHelper = regexp.MustCompile(`(?:unknown func|invalid func|cannot use helper) \S*#(\d+)`)
	capital       = regexp.MustCompile(`[A-Z]`)
)

// explain names what the kernel lacks, if that is why spec did not load. Otherwise it returns err. The kernel is
// asked only now, so that a start costs no probes.
func explain(spec *ebpf.CollectionSpec, err error) error {
	lacks := func(what string) error {
		return &kernelError{"this kernel lacks " + what + "; see docs/start/requirements.md", err}
	}
	refusal, refused := errors.AsType[*ebpf.VerifierError](err)
	switch {
	case errors.Is(err, unix.ENOSYS):
		return lacks("the system call bpf (CONFIG_BPF_SYSCALL)")
	case errors.Is(features.HaveProgramHelper(ebpf.SchedCLS, asm.FnCheckMtu), ebpf.ErrNotSupported):
		// It is the newest helper that all nodes need. Such a kernel may say EPERM, because it limits locked memory.
		return lacks("the BPF helper bpf_check_mtu")
	case errors.Is(err, unix.EPERM):
		return &kernelError{
			"the kernel does not permit this process to use BPF; run it as root, outside of user namespaces, or see `varve doctor`", err,
		}
	case errors.Is(err, unix.ENOMEM):
		return &kernelError{fmt.Sprintf("no memory is left for varve's BPF maps and programs (%v); they count for this process's cgroup, "+
			"so raise its limit, or choose smaller maps with --bpf-ct-max and --bpf-map-max", err), err}
	case refused:
		if m := unknownHelper.FindStringSubmatch(strings.Join(refusal.Log, "\n")); m != nil {
			number, _ := strconv.Atoi(m[1]) // the pattern matches only digits
			name := strings.TrimPrefix(asm.BuiltinFunc(number).String(), "Fn")
			return lacks("the BPF helper bpf" + strings.ToLower(capital.ReplaceAllString(name, "_$0")) + ", or its lockdown forbids it")
		}
	}
	for _, name := range slices.Sorted(maps.Keys(spec.Maps)) {
		if t := spec.Maps[name].Type; errors.Is(features.HaveMapType(t), ebpf.ErrNotSupported) {
			return lacks(fmt.Sprint("BPF maps of type ", t))
		}
	}
	for _, name := range slices.Sorted(maps.Keys(spec.Programs)) {
		if t := spec.Programs[name].Type; errors.Is(features.HaveProgramType(t), ebpf.ErrNotSupported) {
			return lacks(fmt.Sprint("BPF programs of type ", t))
		}
	}
	if errors.Is(err, ebpf.ErrNotSupported) && strings.Contains(err.Error(), "BTF") {
		if _, missing := btf.LoadKernelSpec(); missing != nil {
			return lacks("BTF, the description of its own types (CONFIG_DEBUG_INFO_BTF)")
		}
	}
	if refused && len(refusal.Log) > 0 {
		// The loader's message has the program's name and the verifier's last words.
		return &kernelError{
			fmt.Sprintf("this kernel's verifier refuses varve's BPF code (%v); varve needs the verifier of Linux 5.15 or newer", err), err,
		}
	}
	return err
}
