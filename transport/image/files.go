package image

import (
	"errors"
	"fmt"
	"io"
	"path"

	v1 "github.com/google/go-containerregistry/pkg/v1"
)

// ReadFiles returns the image for this machine's platform from an OCI layout, or from the output of
// `docker save`. The keys are clean relative paths, such as "index.json".
func ReadFiles(files map[string]*io.SectionReader) (*Contents, error) {
	switch {
	case files["manifest.json"] != nil:
		// Newer versions of Docker also write an index, which may list platforms that they omit.
		return savedFiles(files).readDocker()
	case files["index.json"] != nil:
		return savedFiles(files).readLayout()
	}
	return nil, errors.New("the archive has neither manifest.json nor index.json; " +
		"write it with `docker save`, or unpack a root file system into a directory")
}

type savedFiles map[string]*io.SectionReader

func (f savedFiles) open(name string) (io.ReadCloser, error) {
	file := f[path.Clean(name)]
	if file == nil {
		return nil, damaged(fmt.Errorf("it lacks %q", name))
	}
	return io.NopCloser(io.NewSectionReader(file, 0, file.Size())), nil
}

func (f savedFiles) read(name string, limit int64, into any) error {
	in, err := f.open(name)
	if err != nil {
		return err
	}
	_, err = readJSON(in, limit, into)
	return err
}

func (f savedFiles) readLayout() (*Contents, error) {
	var index manifest
	if err := f.read("index.json", maxManifestBytes, &index); err != nil {
		return nil, err
	}
	// A layout lists tags, so two entries for one platform are different images.
	seen := map[platform]v1.Hash{}
	for _, entry := range index.Manifests {
		if entry.Platform == nil || !entry.Platform.runsHere() {
			continue
		}
		if other, ok := seen[*entry.Platform]; ok && other != entry.Digest {
			return nil, errSeveralImages
		}
		seen[*entry.Platform] = entry.Digest
	}
	blobs := store(func(_ string, digest v1.Hash, _ int64) (io.ReadCloser, error) {
		return f.open(path.Join("blobs", digest.Algorithm, digest.Hex))
	})
	return blobs.contents(index)
}

func (f savedFiles) readDocker() (*Contents, error) {
	var images []struct {
		Config string
		Layers []string
	}
	if err := f.read("manifest.json", maxManifestBytes, &images); err != nil {
		return nil, err
	}
	if len(images) == 0 {
		return nil, errNoImage
	}
	if len(images) > 1 {
		return nil, errSeveralImages
	}
	var config configuration
	if err := f.read(images[0].Config, maxConfigBytes, &config); err != nil {
		return nil, err
	}
	if err := config.check(len(images[0].Layers)); err != nil {
		return nil, err
	}
	contents := &config.Config
	for i, name := range images[0].Layers {
		layer := Layer{digest: config.RootFS.DiffIDs[i], isDigestOfTar: true}
		layer.open = func() (io.ReadCloser, error) { return f.open(name) }
		if file := f[path.Clean(name)]; file != nil {
			layer.Size = file.Size()
		}
		contents.Layers = append(contents.Layers, layer)
	}
	return contents, nil
}
