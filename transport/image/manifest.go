package image

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"path"
	"runtime"
	"slices"
	"strings"

	v1 "github.com/google/go-containerregistry/pkg/v1"
)

// An image is a tree of documents that name each other by digest. An index lists a manifest for
// each platform. A manifest lists a configuration and the layers. The types here have only the
// fields in use, which bounds the memory that a document can take.

const (
	maxManifestBytes = 1 << 20
	maxConfigBytes   = 4 << 20
	maxIndexDepth    = 4
	maxLayers        = 1000
)

var (
	errNoImage       = errors.New("it is not a container image in the format of OCI or Docker; check the name")
	errSeveralImages = errors.New("it contains several images; save only one")
)

// Contents is an image for one platform.
type Contents struct {
	Env, Entrypoint, Cmd []string
	WorkingDir           string
	// Layers begins with the lowest layer.
	Layers []Layer `json:"-"`
}

// manifest is an index if it has Manifests.
type manifest struct {
	Manifests []descriptor
	Config    descriptor
	Layers    []descriptor
}

type descriptor struct {
	Digest   v1.Hash
	Size     int64
	Platform *platform
}

type configuration struct {
	platform
	Config Contents
	RootFS struct {
		DiffIDs []v1.Hash `json:"diff_ids"`
	}
}

type platform struct{ OS, Architecture, Variant string }

func (p platform) isLinux() bool { return p.OS == "linux" }

func (p platform) runsHere() bool { return p.isLinux() && p.Architecture == runtime.GOARCH }

const thisPlatform = "linux/" + runtime.GOARCH

func wrongPlatform(wanted string, offered ...platform) error {
	var names []string
	for _, p := range offered {
		if p.OS != "" && p.OS != "unknown" { // signatures and attestations
			names = append(names, path.Join(p.OS, p.Architecture, p.Variant))
		}
	}
	if len(names) == 0 {
		return errNoImage
	}
	return fmt.Errorf("it is built for %.300q, and not for %s; build it for the platform of the hosts",
		strings.Join(slices.Compact(names), ", "), wanted)
}

// store opens a part of an image in a registry or an OCI layout. kind is "manifests" or "blobs".
// size is that of a layer, and else 0.
type store func(kind string, digest v1.Hash, size int64) (io.ReadCloser, error)

// readJSON decodes and closes a document, and returns its digest.
func readJSON(in io.ReadCloser, limit int64, into any) (v1.Hash, error) {
	defer in.Close()
	text, err := io.ReadAll(io.LimitReader(in, limit+1))
	if err != nil {
		return v1.Hash{}, err
	}
	if int64(len(text)) > limit {
		return v1.Hash{}, fmt.Errorf("its manifest or configuration exceeds %d MiB; build it with less metadata",
			limit>>20)
	}
	if err := json.Unmarshal(text, into); err != nil {
		return v1.Hash{}, damaged(err)
	}
	digest, _, err := v1.SHA256(bytes.NewReader(text))
	return digest, err
}

func (s store) read(kind string, digest v1.Hash, limit int64, into any) error {
	if digest.Hex == "" {
		return errNoImage
	}
	in, err := s(kind, digest, 0)
	if err != nil {
		return err
	}
	actual, err := readJSON(in, limit, into)
	if err == nil && actual != digest {
		return damaged(wrongDigest(digest))
	}
	return err
}

// checkLinux refuses an image that no host can run.
func (s store) checkLinux(m manifest) error {
	var offered []platform
	for _, entry := range m.Manifests {
		if entry.Platform == nil {
			return nil // the hosts decide
		}
		offered = append(offered, *entry.Platform)
	}
	if len(offered) == 0 {
		var config configuration
		if err := s.read("blobs", m.Config.Digest, maxConfigBytes, &config); err != nil {
			return err
		}
		offered = append(offered, config.platform)
	}
	if !slices.ContainsFunc(offered, platform.isLinux) {
		return wrongPlatform("linux", offered...)
	}
	return nil
}

// choose returns the entry of an index for this machine. The lowest variant runs on all processors.
func choose(index []descriptor) (descriptor, error) {
	var fitting, unlabelled []descriptor
	var others []platform
	for _, entry := range index {
		switch {
		case entry.Platform == nil:
			unlabelled = append(unlabelled, entry)
		case entry.Platform.runsHere():
			fitting = append(fitting, entry)
		default:
			others = append(others, *entry.Platform)
		}
	}
	switch {
	case len(fitting) > 0:
		byVariant := func(a, b descriptor) int { return cmp.Compare(a.Platform.Variant, b.Platform.Variant) }
		return slices.MinFunc(fitting, byVariant), nil
	case len(unlabelled) == 0:
		return descriptor{}, wrongPlatform(thisPlatform, others...)
	case len(slices.Compact(unlabelled)) > 1:
		return descriptor{}, errSeveralImages
	}
	return unlabelled[0], nil
}

// contents descends from an index to the image for this machine.
func (s store) contents(m manifest) (*Contents, error) {
	for depth := 0; len(m.Manifests) > 0 && depth < maxIndexDepth; depth++ {
		entry, err := choose(m.Manifests)
		if err != nil {
			return nil, err
		}
		m = manifest{}
		if err := s.read("manifests", entry.Digest, maxManifestBytes, &m); err != nil {
			return nil, err
		}
	}
	var config configuration
	if err := s.read("blobs", m.Config.Digest, maxConfigBytes, &config); err != nil {
		return nil, err
	}
	if err := config.check(len(m.Layers)); err != nil {
		return nil, err
	}
	contents := &config.Config
	for _, layer := range m.Layers {
		open := func() (io.ReadCloser, error) { return s("blobs", layer.Digest, layer.Size) }
		contents.Layers = append(contents.Layers, Layer{Size: layer.Size, open: open, digest: layer.Digest})
	}
	return contents, nil
}

func (c configuration) check(layers int) error {
	switch {
	case !c.runsHere():
		return wrongPlatform(thisPlatform, c.platform)
	case layers > maxLayers:
		return fmt.Errorf("it has more than %d layers; build it with fewer", maxLayers)
	case layers != len(c.RootFS.DiffIDs):
		return damaged(errors.New("its manifest and its configuration list different layers"))
	}
	return nil
}
