package bpf

import "errors"

var (
	// ErrNotBPFFS: the pin directory is not on a bpffs. MountBPFFS mounts one.
	ErrNotBPFFS = errors.New("not on a bpffs; mount one there or choose another pin directory")
	// ErrIncompatiblePin: a pinned map has another type or layout than these programs
	// need. RemoveAll removes the pins. Then there is no traffic until they are created
	// again.
	ErrIncompatiblePin = errors.New("pinned map is incompatible; remove the pins with `varve cleanup` (then containers have no network until the agent runs again)")
	// ErrTooSmall: a map has more rows than its new size allows.
	ErrTooSmall = errors.New("the rows in use do not fit; configure a larger size, or none")
	// ErrForeignFilter: on a kernel without TCX, somebody else's filter is in the place
	// that ours needs. Remove it, or give it another priority.
	ErrForeignFilter = errors.New("another filter has the first place on the interface's clsact qdisc; remove it or give it another priority")
	// ErrUnknownLayout: the running programs have a layout whose flows this binary cannot
	// convert, because they come from a newer binary or a much older one. Upgrade through a
	// release between the two, or remove the pins with RemoveAll. Then there is no traffic
	// until they are created again.
	ErrUnknownLayout = errors.New("this binary cannot take over from the programs in the kernel, because it does not know their layout; use a release that knows both, or remove the pins with `varve cleanup` (then containers have no network until the agent runs again)")
	// ErrNotCgroup2: the folder is not on a cgroup2.
	ErrNotCgroup2 = errors.New("not a folder of a cgroup2; `mount -t cgroup2` lists them, and --cgroup-root selects one")
	// ErrUnknownMap: Options.MapSizes contains an unknown map, or one with a fixed size.
	ErrUnknownMap = errors.New("no such map, or its size is fixed")
)
