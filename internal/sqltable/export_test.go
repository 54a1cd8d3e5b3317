package sqltable

import (
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/parquet-go/parquet-go"
)

// stage begins an export with a row for each of some days after noon.
func stage(t *testing.T, dir string, days ...int) *Export {
	e, err := BeginExport(dir)
	must(t, err)
	for _, day := range days {
		must(t, e.AddFlows([]Flow{{FlowGroup: FlowGroup{Hour: noon.AddDate(0, 0, day).UnixMicro()}}}))
	}
	return e
}

func export(t *testing.T, dir, cluster string, days ...int) error {
	e := stage(t, dir, days...)
	_, err := e.Commit(cluster)
	must(t, e.Release())
	return err
}

func filesIn(t *testing.T, dir string) (names []string) {
	must(t, fs.WalkDir(os.DirFS(dir), ".", func(name string, e fs.DirEntry, err error) error {
		if err == nil && !e.IsDir() {
			names = append(names, name)
		}
		return err
	}))
	return names
}

func TestAnExportReplacesOnlyItsOwnFiles(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "[tables]")
	want := []string{
		"flows/cluster=east/day=2026-03-01/mine-1.parquet",
		"flows/cluster=east/day=2026-03-02/varve-export-0.parquet",
		"flows/cluster=west/day=2026-03-01/varve-batch-1-0-0.parquet",
		"flows/cluster=west/day=2026-03-01/varve-export-0.parquet",
	}
	must(t, export(t, dir, "east", 0, 1, 2))
	must(t, export(t, dir, "west", 0))
	must(t, os.WriteFile(filepath.Join(dir, want[0]), nil, 0o600))
	must(t, os.WriteFile(filepath.Join(dir, want[2]), nil, 0o600))
	must(t, export(t, dir, "east", 1))
	if export(t, dir, "west", 5) == nil {
		t.Error("an export has written into the tables of an archive")
	}
	interrupted := stage(t, dir, 6)
	if _, err := BeginExport(dir); err == nil {
		t.Error("two exports use one folder")
	}
	must(t, interrupted.Release())
	if diff := cmp.Diff(want, filesIn(t, dir)); diff != "" {
		t.Error(diff)
	}
}

func TestAClosedDayGetsAnotherFile(t *testing.T) {
	dir := t.TempDir()
	var days []int
	for day := range maxOpenDays + 1 {
		days = append(days, day)
	}
	must(t, export(t, dir, "east", append(days, 0)...))
	for _, name := range []string{"varve-export-0.parquet", "varve-export-1.parquet"} {
		rows, err := parquet.ReadFile[Flow](filepath.Join(dir, "flows/cluster=east/day=2026-03-01", name))
		if err != nil || len(rows) != 1 {
			t.Errorf("%s has %d rows: %v", name, len(rows), err)
		}
	}
}
