package main

import (
	"archive/tar"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"testing/fstest"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
)

const (
	megabyte = 1_000_000

	// toolImage contains busybox, and one megabyte of log lines at logLinesPath.
	toolImage     = "bench/tool:latest"
	logLinesPath  = "/lines"
	logLineLength = 100

	largeImage = "bench/large:latest"
)

// layerShapes describes largeImage after a typical application image: a base system, system packages, a language
// runtime, dependencies with many small files, and the application. For 300 MB, the image has about 8,000 files.
var layerShapes = []struct{ percent, meanFileSize int }{
	{25, 24_000}, {15, 60_000}, {40, 400_000}, {15, 12_000}, {5, 100_000},
}

func writeToolImage(path string) error {
	busybox, err := exec.LookPath("busybox")
	if err != nil {
		return fmt.Errorf("%w: install busybox-static", err)
	}
	program, err := os.ReadFile(busybox)
	if err != nil {
		return err
	}
	var lines []byte
	for n := range megabyte / logLineLength {
		line := fmt.Sprintf(`level=info msg="request served" method=GET path=/api/items/%d status=200 trace=`, n)
		lines = fmt.Appendf(lines, "%s%0*x\n", line, logLineLength-len(line)-1, n*7919)
	}
	files := fstest.MapFS{"bin/busybox": {Data: program, Mode: 0o755}, logLinesPath[1:]: {Data: lines, Mode: 0o644}}
	for _, name := range []string{"true", "sleep", "time", "cat"} {
		files["bin/"+name] = &fstest.MapFile{Data: []byte("busybox"), Mode: fs.ModeSymlink | 0o777}
	}
	return writeImage(path, toolImage, files)
}

// writeLargeImage writes largeImage with size bytes of files. The content is the same in every run.
func writeLargeImage(path string, size int) error {
	source := rand.NewChaCha8([32]byte{})
	random := rand.New(source)
	var layers []fstest.MapFS
	for n, shape := range layerShapes {
		// Two thirds of every kilobyte are repetitive, so gzip reduces the content about as much as a real layer.
		content := make([]byte, size/100*shape.percent)
		_, _ = source.Read(content) // it never fails
		for i := range content {
			if i%1024 >= 340 {
				content[i] = 'a' + byte(i%23)
			}
		}
		files := fstest.MapFS{}
		for i := 0; len(content) > 0; i++ {
			// The product of two exponential variables gives many small files and a few large ones.
			length := min(len(content), int(random.ExpFloat64()*random.ExpFloat64()*float64(shape.meanFileSize)))
			name := fmt.Sprintf("usr/lib/layer%d/package%d/dir%d/file%d", n, i/100, i/10, i)
			files[name], content = &fstest.MapFile{Data: content[:length], Mode: 0o644}, content[length:]
		}
		layers = append(layers, files)
	}
	return writeImage(path, largeImage, layers...)
}

// writeRandomImage writes largeImage with one layer of random files of 1 MB, such as model weights or media.
func writeRandomImage(path string, size int) error {
	content := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{}).Read(content) // it never fails
	files := fstest.MapFS{}
	for file := range slices.Chunk(content, megabyte) {
		files[fmt.Sprintf("data/file%d", len(files))] = &fstest.MapFile{Data: file, Mode: 0o644}
	}
	return writeImage(path, largeImage, files)
}

// writeImage writes an archive in the format of docker save 20.10: uncompressed layers, then the manifest.
func writeImage(path, name string, layers ...fstest.MapFS) (err error) {
	file, err := os.Create(path)
	if err != nil {
		return err
	}
	archive := tar.NewWriter(file)
	defer func() { err = errors.Join(err, archive.Close(), file.Close()) }()
	image := ocispec.Image{Platform: ocispec.Platform{OS: "linux", Architecture: runtime.GOARCH},
		Config: ocispec.ImageConfig{Env: []string{"PATH=/bin"}}, RootFS: ocispec.RootFS{Type: "layers"}}
	var layerNames []string
	for _, files := range layers {
		var layer bytes.Buffer
		w := tar.NewWriter(&layer)
		if err := errors.Join(w.AddFS(files), w.Close()); err != nil {
			return fmt.Errorf("write a layer of %s: %w", name, err)
		}
		diffID := digest.FromBytes(layer.Bytes())
		layerName := diffID.Encoded() + "/layer.tar"
		image.RootFS.DiffIDs, layerNames = append(image.RootFS.DiffIDs, diffID), append(layerNames, layerName)
		if err := addFile(archive, layerName, layer.Bytes()); err != nil {
			return err
		}
	}
	config, err := json.Marshal(image)
	if err != nil {
		return err
	}
	configName := digest.FromBytes(config).Encoded() + ".json"
	manifest, err := json.Marshal(
		[]map[string]any{{"Config": configName, "RepoTags": []string{name}, "Layers": layerNames}})
	if err != nil {
		return err
	}
	return errors.Join(addFile(archive, configName, config), addFile(archive, "manifest.json", manifest))
}

func addFile(archive *tar.Writer, name string, content []byte) error {
	if err := archive.WriteHeader(&tar.Header{Name: name, Mode: 0o644, Size: int64(len(content))}); err != nil {
		return err
	}
	_, err := archive.Write(content)
	return err
}
