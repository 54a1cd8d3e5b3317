package cluster_test

import (
	"errors"
	"io/fs"
	"testing"

	"github.com/varve-net/varve/cluster"
)

func TestDeprecatedLoad(t *testing.T) {
	dir := t.TempDir()
	if _, err := cluster.Load(dir); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("empty directory: %v", err)
	}
	made, err := cluster.LoadOrCreate(dir, "test", "n1")
	if err != nil {
		t.Fatalf("%+v, %v", made, err)
	}
	if made.Cluster != "test" || made.Node != "n1" || made.ServerID == "" {
		t.Fatalf("%+v, %v", made, err)
	}
	if got, err := cluster.Load(dir); err != nil || got != made {
		t.Errorf("%+v, %v; want %+v", got, err, made)
	}
	if _, err := cluster.LoadOrCreate(dir, "test", "n2"); !errors.Is(err, cluster.ErrOtherNode) {
		t.Errorf("another node: %v", err)
	}
}
