package gitops

import (
	"bytes"
	"hash/crc32"
	"io/fs"
	"path/filepath"

	"sigs.k8s.io/kustomize/kyaml/filesys"
)

// sandbox is the file system that kustomize sees. It has only what was staged. kustomize calls no other method.
type sandbox struct {
	filesys.FileSystem
	stages  map[string]*stage
	served  map[string][]byte
	batches map[string]map[int][][]byte // the objects of each resource in each batch
	batch   int
	lenient bool
	// ambiguous says that a folder is staged in two ways, since its charts get two namespaces.
	ambiguous bool
}

func (box *sandbox) add(s *stage, batches int) {
	if earlier := box.stages[s.home]; earlier != nil {
		box.ambiguous = box.ambiguous || earlier.digest != s.digest
		return
	}
	box.stages[s.home] = s
	for path, text := range s.served {
		box.served[path] = text
	}
	for path, objects := range s.resources {
		box.batches[path] = map[int][][]byte{}
		for _, o := range objects {
			batch := 0
			if o.free { // by name, so that kustomize sees an object that is there twice
				batch = int(crc32.ChecksumIEEE([]byte(o.name))>>1) % batches
			}
			box.batches[path][batch] = append(box.batches[path][batch], o.text)
		}
	}
	for _, child := range s.children {
		box.add(child, batches)
	}
}

func (box *sandbox) CleanedAbs(path string) (filesys.ConfirmedDir, string, error) {
	path = filepath.Clean(path)
	if box.stages[path] != nil {
		return filesys.ConfirmedDir(path), "", nil
	}
	return "", "", fs.ErrNotExist
}

func (box *sandbox) ReadFile(path string) ([]byte, error) {
	path = filepath.Clean(path)
	if s := box.stages[filepath.Dir(path)]; s != nil && filepath.Base(path) == kustomizationNames[0] {
		if box.lenient {
			return s.lenient, nil
		}
		return s.strict, nil
	}
	if text, ok := box.served[path]; ok {
		return text, nil
	}
	if batches, ok := box.batches[path]; ok {
		return bytes.Join(batches[box.batch], separator), nil
	}
	return nil, fs.ErrNotExist
}
