package archive

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/varve-net/varve/log"
)

// Nothing in the other objects shows that the newest ones are gone. The sign of life does.
func TestLostNewestObjectsAreNoticed(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		harm func(dir string, records []string) error
		lost log.Revision
	}{
		"deleted":         {func(_ string, records []string) error { return os.Remove(records[2]) }, 6},
		"cut off":         {func(_ string, records []string) error { return os.Truncate(records[2], 20) }, 6},
		"with its branch": {func(_ string, records []string) error { return os.RemoveAll(filepath.Dir(records[2])) }, 4},
		"with all others": {func(_ string, records []string) error {
			return errors.Join(os.RemoveAll(filepath.Dir(records[0])), os.RemoveAll(filepath.Dir(records[2])))
		}, 4},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			a := open(t, dir)
			n := newNode(t).grow(2).mustWrite(a).recover(1).grow(1)
			w := n.writer(a)
			round(t, w)
			n.grow(3)
			round(t, w)
			must(t, tc.harm(dir, files(t, dir, kindRecords)))

			_, err := a.Newest(t.Context())
			if lost, ok := errors.AsType[*log.CorruptError](err); !ok || lost.Revision != tc.lost {
				t.Fatalf("a first node gets %v, want the loss of revision %d", err, tc.lost)
			}
			if len(files(t, dir, kindRecords)) > 0 {
				says(t, err, fmt.Sprintf("varve snapshot save --log %s --at %d ", dir, tc.lost-1))
				c, _ := download(t, a)
				says(t, c.Damage, fmt.Sprint("revision ", tc.lost))
				says(t, openReader(t, a).Warnings(), fmt.Sprint("revision ", tc.lost))
			}
			round(t, w)
			n.isIn(a) // with a signed head, although there is no new event
		})
	}
}

// In a store that replaces nothing, the object "alive" is the first sign, and the last one may be of any age.
func TestAnOldSignOfLifeShowsALoss(t *testing.T) {
	t.Parallel()
	for _, days := range []int{2, 400} {
		a := open(t, t.TempDir())
		newNode(t).grow(2).mustWrite(a)
		_, sign, err := a.signsOfLife(t.Context(), time.Now())
		must(t, err)
		at := func(days int) []byte {
			sign.Time = time.Now().AddDate(0, 0, -days)
			data, err := json.Marshal(sign)
			must(t, err)
			return data
		}
		must(t, a.put(t.Context(), aliveKey, at(days+1)))
		sign.Revision++
		last := at(days)
		must(t, a.beside(aliveRoot).create(t.Context(), fmt.Sprintf(aliveFormat, sign.Time.UnixNano()), last))

		_, err = a.Newest(t.Context())
		if lost, ok := errors.AsType[*log.CorruptError](err); !ok || lost.Revision != sign.Revision {
			t.Errorf("after %d days a first node gets %v, want the loss of revision %d", days, err, sign.Revision)
		}
	}
}

func TestReaderMeetsANewSignOfLife(t *testing.T) {
	t.Parallel()
	a := open(t, t.TempDir())
	n, fault := newNode(t).mustWrite(a), io.ErrUnexpectedEOF
	n.starts(withHook(a, func(string) (err error) {
		err, fault = fault, nil
		return err
	}))
}

func TestOnlyOneNodeClaimsASilence(t *testing.T) {
	t.Parallel()
	for _, atOnce := range []bool{false, true} {
		a := open(t, t.TempDir())
		var silences [2]*Silence
		var errs [2]error
		for i := range silences {
			silences[i], errs[i] = a.AwaitSilence(t.Context(), func(string, time.Duration) {})
			must(t, errs[i])
		}
		var claiming sync.WaitGroup
		for i, s := range silences {
			if claiming.Go(func() { errs[i] = s.Claim(t.Context(), fmt.Sprint("n", i)) }); !atOnce {
				claiming.Wait()
			}
		}
		claiming.Wait()
		if !errors.Is(errors.Join(errs[:]...), ErrInUse) || (!atOnce && errs[0] != nil) {
			t.Errorf("at once %t: %v", atOnce, errs)
		}
	}
}

func TestOnlyTheSameLogContinuesAnEpoch(t *testing.T) {
	t.Parallel()
	a := open(t, t.TempDir())
	old := newNode(t).grow(3).mustWrite(a)
	own, rival := old.upTo(2).recover(1), old.upTo(3).recover(1)
	continues := func(n *testNode) bool { return n.writer(a).Continues(t.Context(), 1) }
	if continues(own) || continues(old) {
		t.Error("a node continues an epoch that the archive lacks")
	}
	own.upTo(3).grow(1).mustWrite(a)
	if !continues(own) || continues(rival) || continues(old) {
		t.Errorf("the same log: %t, another copy: %t, the old epoch: %t", continues(own), continues(rival), continues(old))
	}
}

func TestABareMountPointIsNoEmptyArchive(t *testing.T) {
	t.Parallel()
	top, etc := t.TempDir(), t.TempDir()
	dir := filepath.Join(top, "my share", "prod")
	must(t, errors.Join(os.MkdirAll(dir, 0o750), os.MkdirAll(filepath.Join(etc, "systemd", "system"), 0o750)))
	a := open(t, dir)
	shared := a.store.(folder).share
	shared.etc = etc
	refused := func(words string) {
		t.Helper()
		_, err := a.Newest(t.Context())
		says(t, err, words)
		says(t, newNode(t).write(a), words)
	}
	fstab := func(line string) { must(t, os.WriteFile(filepath.Join(etc, "fstab"), []byte(line), 0o600)) }

	fstab("nas:/varve " + top + `/my\040share/ nfs nofail 0 0`)
	refused("fstab names a file system for " + filepath.Dir(dir))
	fstab("#nas:/varve " + top + " nfs nofail 0 0\n/dev/root / ext4 defaults 0 1")
	n := newNode(t).mustWrite(a)

	must(t, os.RemoveAll(filepath.Join(dir, root)))
	shared.device.Add(1)
	refused("no longer mounted")
	must(t, os.Mkdir(filepath.Join(dir, root), 0o750))
	n.mustWrite(a).isIn(a)
}
