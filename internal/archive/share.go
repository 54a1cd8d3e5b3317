package archive

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"syscall"

	"github.com/moby/sys/mountinfo"
)

// share keeps a file system that is not mounted from looking like an empty archive. It is safe for concurrent use.
type share struct {
	etc    string        // the folder with the machine's settings
	device atomic.Uint64 // on which the folder last had a log; 0: it has had none
}

// check returns an error if the folder is missing, or if it has no log and may be a bare mount point.
func (s *share) check(dir string) error {
	if s == nil { // the folder is in a state directory
		return nil
	}
	info, err := os.Stat(dir)
	if err != nil {
		return fmt.Errorf("%w; create or mount the folder", err)
	}
	device := uint64(info.Sys().(*syscall.Stat_t).Dev) //nolint:unconvert // it has 32 bits on macOS
	if _, err := os.Stat(filepath.Join(dir, root)); ignoreMissing(err) != nil {
		return nil // the request fails, and says why
	} else if err == nil {
		s.device.Store(device)
		return nil
	}
	remedy := fmt.Sprintf("mount it; to use the folder as it is, create %s", filepath.Join(dir, root))
	if before := s.device.Load(); before != 0 && before != device {
		return fmt.Errorf("the file system that had the archive is no longer mounted; %s", remedy)
	}
	dir, err = filepath.EvalSymlinks(dir)
	if err == nil {
		dir, err = filepath.Abs(dir)
	}
	if err != nil {
		return err
	}
	mounts, err := mountinfo.GetMounts(nil)
	for ; err == nil && dir != "/"; dir = filepath.Dir(dir) {
		if slices.ContainsFunc(mounts, func(m *mountinfo.Info) bool { return m.Mountpoint == dir && m.FSType != "autofs" }) {
			break
		}
		if file := plannedMount(s.etc, dir); file != "" {
			return fmt.Errorf("%s names a file system for %s, which is not mounted; %s", file, dir, remedy)
		}
	}
	return err
}
