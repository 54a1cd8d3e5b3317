package dns

import (
	"os"
	"reflect"
	"testing"

	"pgregory.net/rapid"
)

// A log that counts what it writes keeps the same entries as one that reads its files at each rotation.
func TestCountingKeepsTheSameEntriesAsReading(t *testing.T) {
	rapid.Check(t, func(r *rapid.T) {
		var logs [2]*Log
		for i := range logs {
			var err error
			logs[i], err = OpenLog(t.TempDir(), 16<<10)
			if err != nil {
				r.Fatal(err)
			}
			defer logs[i].Close()
		}
		for step := range 20 {
			pod, entries := rapid.Uint32Range(0, 3).Draw(r, "pod"), rapid.IntRange(1, 8).Draw(r, "entries")
			byOldProxy := rapid.IntRange(0, 9).Draw(r, "writer") == 5
			logs[1].inOlder = nil
			for _, l := range logs {
				if byOldProxy {
					appendLine(r, l.file.Name(), appendEntry(nil, askedBy(pod+1, step)))
				}
				for range entries {
					l.add(askedBy(pod, step))
				}
				l.write()
			}
		}
		if counted, read := logs[0].asked(t), logs[1].asked(t); !reflect.DeepEqual(counted, read) {
			r.Fatalf("%v, want %v", counted, read)
		}
	})
}

func appendLine(t *rapid.T, path string, line []byte) {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_APPEND, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if _, err := f.Write(line); err != nil {
		t.Fatal(err)
	}
}

func TestABurstDoesNotOutgrowASmallLog(t *testing.T) {
	const limit = 16 << 10
	dir := t.TempDir()
	l, err := OpenLog(dir, limit)
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	for step := range 1500 {
		l.add(askedBy(1, step))
	}
	l.write()
	files, err := os.ReadDir(dir)
	var size int64
	for _, f := range files {
		if info, err := f.Info(); err == nil {
			size += info.Size()
		}
	}
	if err != nil || size > limit || size < limit/4 {
		t.Errorf("the log has %d bytes, and its limit is %d: %v", size, limit, err)
	}
}
