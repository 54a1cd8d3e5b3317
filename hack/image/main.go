// Command image writes varve's container image in the layout of OCI. It is a module of its own, so that the product
// does not depend on its library. hack/image.sh calls it.
//
//	image NAME:TAG FOLDER BINARY...
package main

import (
	"archive/tar"
	"bytes"
	"debug/elf"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/layout"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"github.com/google/go-containerregistry/pkg/v1/types"
)

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "image:", err)
		os.Exit(1)
	}
}

func run(args []string) error {
	if len(args) < 3 {
		return errors.New("give NAME:TAG, a folder, and one binary for each processor")
	}
	name := layout.WithAnnotations(map[string]string{"io.containerd.image.name": args[0], "org.opencontainers.image.ref.name": args[0]})
	folder, err := layout.Write(args[1], empty.Index)
	if err != nil {
		return err
	}
	var all v1.ImageIndex = empty.Index
	for _, binary := range args[2:] {
		image, platform, err := imageOf(binary)
		if err != nil {
			return fmt.Errorf("%s: %w", binary, err)
		}
		if len(args) == 3 { // more programs can load a single image than an index
			return folder.AppendImage(image, name, layout.WithPlatform(platform))
		}
		all = mutate.AppendManifests(all, mutate.IndexAddendum{Add: image, Descriptor: v1.Descriptor{Platform: &platform}})
	}
	return folder.AppendIndex(all, name)
}

func imageOf(binary string) (v1.Image, v1.Platform, error) {
	platform := v1.Platform{OS: "linux"}
	program, err := elf.Open(binary)
	if err != nil {
		return nil, platform, err
	}
	defer func() { _ = program.Close() }() // only read
	platform.Architecture = map[elf.Machine]string{elf.EM_X86_64: "amd64", elf.EM_AARCH64: "arm64"}[program.Machine]
	if platform.Architecture == "" {
		return nil, platform, fmt.Errorf("is for %s; build it for amd64 or arm64", program.Machine)
	}
	files, err := filesOf(binary)
	if err != nil {
		return nil, platform, err
	}
	layer, err := tarball.LayerFromOpener(func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(files)), nil },
		tarball.WithMediaType(types.OCILayer), tarball.WithCompressedCaching)
	if err != nil {
		return nil, platform, err
	}
	image, err := mutate.ConfigFile(mutate.ConfigMediaType(mutate.MediaType(empty.Image, types.OCIManifestSchema1), types.OCIConfigJSON),
		&v1.ConfigFile{
			OS: platform.OS, Architecture: platform.Architecture, RootFS: v1.RootFS{Type: "layers"},
			Config: v1.Config{Entrypoint: []string{"/varve"}, Env: []string{"PATH=/"}, WorkingDir: "/"},
		})
	if err == nil {
		image, err = mutate.AppendLayers(image, layer)
	}
	return image, platform, err
}

// filesOf returns the image's files as a tar archive.
func filesOf(binary string) ([]byte, error) {
	var archive bytes.Buffer
	w := tar.NewWriter(&archive)
	errs := []error{w.WriteHeader(&tar.Header{Typeflag: tar.TypeDir, Name: "tmp/", Mode: 0o1777})}
	beside := func(name string) [2]string { return [2]string{name, filepath.Join(filepath.Dir(binary), name)} }
	for _, file := range [][2]string{{"varve", binary}, beside("varve-cni"), beside("varve-bgp")} {
		data, err := os.ReadFile(file[1])
		if errors.Is(err, fs.ErrNotExist) {
			continue // the agent then installs itself as the plugin, or says that it has no BGP speaker
		}
		// Agents replace the node's CNI plugin only if its size or time differs, and two releases often have the same size.
		// So the time follows from the content. It is before 2005.
		modified := time.Unix(int64(crc32.ChecksumIEEE(data)>>2), 0)
		errs = append(errs, err, w.WriteHeader(&tar.Header{Name: file[0], Mode: 0o755, Size: int64(len(data)), ModTime: modified}))
		_, err = w.Write(data)
		errs = append(errs, err)
	}
	err := errors.Join(append(errs, w.Close())...)
	return archive.Bytes(), err
}
