//go:build linux && !unit

package archive

import (
	"maps"
	"strings"
	"testing"

	"github.com/varve-net/varve/internal/testkit/tests3"
)

var spellings = []string{
	"s3://audit/eu/prod", "s3://audit/eu/prod/", "s3://audit//eu/prod//", "s3://audit/eu//prod", "s3://audit/eu///prod///?addressing=path",
}

func TestAllSpellingsNameOneArchive(t *testing.T) {
	useEndpoint(t)
	// Older versions wrote to the prefix as the URL had it.
	for _, stored := range []string{"eu/prod/", "eu/prod//", "eu//prod/", "eu///prod///"} {
		t.Run(stored, func(t *testing.T) {
			m, n := &tests3.Mock{Bucket: "audit"}, newNode(t)
			n.mustWrite(onMock(t, "s3://audit//eu//prod//", m, false))
			m.Change(func(objects map[string][]byte) {
				for key, data := range maps.Clone(objects) {
					rest, ok := strings.CutPrefix(key, "eu/prod/"+root)
					if !ok {
						t.Fatalf("a new archive has the key %s", key)
					}
					delete(objects, key)
					objects[stored+root+rest] = data
				}
			})
			for _, location := range spellings {
				a := onMock(t, location, m, false)
				n.isIn(a)
				n.grow(1).mustWrite(a)
			}
			m.Change(func(objects map[string][]byte) {
				for key := range objects {
					if !strings.HasPrefix(key, stored+"varve-") {
						t.Errorf("a second archive has the key %s", key)
					}
				}
			})
		})
	}
}

func TestSlashesInTheEndpoint(t *testing.T) {
	useEndpoint(t)
	m := &tests3.Mock{Bucket: "audit"}
	n := newNode(t).mustWrite(onMock(t, "s3://audit/prod", m, false))
	for _, query := range []string{"", "?addressing=path"} {
		for _, endpoint := range []string{"https://s3.test/", "https://s3.test//"} {
			t.Setenv("AWS_ENDPOINT_URL_S3", endpoint)
			n.isIn(onMock(t, "s3://audit/prod"+query, m, false))
		}
	}
	// This server ignores the host name, and lists its buckets.
	_, err := onMock(t, "s3://audit/prod?addressing=virtual", m, true).Newest(t.Context())
	says(t, err, "not a listing of the bucket")
}

func TestSlashesInAFolder(t *testing.T) {
	dir := t.TempDir()
	n := newNode(t)
	w := n.writer(open(t, dir+"//"))
	round(t, w)
	for _, location := range []string{dir, dir + "/", "/" + dir + "///", dir + "//" + root + "//" + w.begun.name() + "//"} {
		if !Is(location) {
			t.Errorf("%s is no archive", location)
		}
		n.isIn(open(t, location))
	}
}
