package flows

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/internal/x/durable"
)

// owner says which container's share of the files a flow uses: the container whose policy
// or check decided. Ingress and egress have separate shares. So a flood from outside does
// not remove the record of what the container itself did.
type owner struct {
	name      string
	direction abi.Direction
}

func (k *Key) owner() owner {
	if k.Direction == abi.Egress {
		return owner{k.SrcName, k.Direction}
	}
	return owner{k.DstName, k.Direction}
}

// expire deletes old data. First it deletes segments that are too old. While the rest is too large, it deletes the
// oldest flows of the owner that has more than half of all flows. If there is no such owner, it deletes the oldest
// segment. It holds no lock while it reads and writes files, so that Observe is not blocked.
func (s *Store) expire(now int64) error {
	return errors.Join(s.expireSummaries(now), s.expireDetails(now))
}

func (s *Store) expireDetails(now int64) error {
	before := len(s.segments)
	defer func() {
		if len(s.segments) < before {
			s.trend.expire(s.segments[0].fromNS)
		}
	}()
	for len(s.segments) > 1 {
		oldest := s.segments[0]
		old := oldest.toNS < now-int64(s.MaxAge)
		if !old && s.size()+s.summaries.size() <= s.MaxBytes {
			return nil
		}
		s.sumUpBeyond(oldest)
		if !old {
			if trimmed, err := s.trim(); trimmed || err != nil {
				if err != nil {
					return err
				}
				continue
			}
		}
		if err := remove(oldest); err != nil {
			return err
		}
		s.replace(0, 1)
	}
	return nil
}

func remove(seg *segment) error {
	if err := os.Remove(seg.path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// dominantOwner returns the owner of more than half of all flows in finished segments, if there is
// one.
func (s *Store) dominantOwner() (owner, bool) {
	all, sums := 0, map[owner]int{}
	for _, seg := range s.segments[:len(s.segments)-1] {
		for o, n := range seg.owners {
			sums[o] += n
			all += n
		}
	}
	for o, n := range sums {
		if 2*n > all {
			return o, true
		}
	}
	return owner{}, false
}

// trim removes the flows of the greedy owner from the oldest segment that has some. If the
// rest is small, it joins it with the segment before. It writes a new file with its own
// name, so a concurrent reader may miss an old file but never sees a changed one. If a
// crash happens before the old files are deleted, their flows exist twice. It returns false
// if no owner is greedy.
func (s *Store) trim() (bool, error) {
	who, ok := s.dominantOwner()
	if !ok {
		return false, nil
	}
	at := slices.IndexFunc(s.segments, func(seg *segment) bool { return seg.owners[who] > 0 })
	if at < 0 || at == len(s.segments)-1 {
		return false, nil
	}
	s.sumUpBeyond(s.segments[at])
	from := at
	if from > 0 && s.segments[from-1].end < s.MaxBytes/segmentParts/2 {
		from--
	}
	next := &segment{name: s.segments[at].name + 1, scanned: true}
	if next.name == s.segments[at+1].name { // the clock was set back; delete the oldest segment instead
		return false, nil
	}
	data := appendHeader(nil)
	for _, seg := range s.segments[from : at+1] {
		err := seg.read(seg.end, func(b *block, _ int64) error {
			b.flows = slices.DeleteFunc(b.flows, func(f Flow) bool {
				drop := f.owner() == who
				if drop {
					b.overflowed += f.events()
				}
				return drop
			})
			body, err := b.encode()
			if err != nil {
				return err
			}
			data = appendFrame(data, body)
			next.note(b)
			return nil
		})
		if err != nil { // damaged: delete the oldest segment instead
			return false, nil //nolint:nilerr // readers report the damage
		}
	}
	next.path, next.end = filepath.Join(s.Dir, segmentName(next.name)), int64(len(data))
	if err := durable.Replace(next.path, 0o640, func(w io.Writer) error { _, err := w.Write(data); return err }); err != nil {
		return false, err
	}
	for _, seg := range s.segments[from : at+1] {
		if err := remove(seg); err != nil {
			return false, err
		}
	}
	s.replace(from, at+1, next)
	return true, nil
}

// replace replaces segments[from:to] with other segments.
func (s *Store) replace(from, to int, by ...*segment) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.segments = slices.Replace(s.segments, from, to, by...)
}
