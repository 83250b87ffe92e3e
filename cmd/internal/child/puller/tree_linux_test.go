package puller

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path"
	"slices"
	"strings"
	"testing"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/static"
	"github.com/google/go-containerregistry/pkg/v1/types"
	"github.com/stretchr/testify/require"

	it "muster/cmd/testing/imagetest"
)

func device(name string) it.Entry {
	return it.Entry{Header: tar.Header{Typeflag: tar.TypeChar, Name: name, Devmajor: 1, Devminor: 3}}
}

func TestLayers_LinksResolveInsideTheImage(t *testing.T) {
	outside := it.PublicDir(t)
	require.NoError(t, os.Chmod(outside, 0o777))
	require.NoError(t, os.WriteFile(outside+"/kept", []byte("kept"), 0o666))
	r := request(t, it.Layout(t, it.Image(t, it.Config{},
		it.PlainLayer(t,
			it.Symlink("lib", "usr/lib"), it.Symlink("up", "../../.."), it.Symlink("out", outside),
			it.Symlink("last", outside+"/kept"), device("dev/null"), it.HardLink("dev/same", "dev/null")),
		it.PlainLayer(t,
			it.File("lib/a", "a"), it.File("up/b", "b"), it.File("out/c", "c"), it.File("/last", "d"),
			it.File("out/.wh.kept", ""), it.File("out/"+opaqueMarker, ""), it.HardLink("e", "/lib/a"),
			it.File("swap/x", "x"), it.Symlink("swap", outside), it.File("swap/f", "f")),
	)))
	mustPull(t, r)
	require.Equal(t, listing{"kept": "kept"}, list(t, outside))
	files := list(t, r.Dir)
	require.Subset(t, files, listing{
		"usr/lib/a": "a", "b": "b", outside[1:] + "/c": "c", "last": "d", "e": "a", outside[1:] + "/f": "f",
	})
	require.NotContains(t, files, "dev/null")
}

func TestLayers_DevicesAreSkipped(t *testing.T) {
	r := request(t, it.Layout(t, it.Image(t, it.Config{},
		it.PlainLayer(t, it.File("jail/null", "replaced")),
		it.PlainLayer(t, device("jail/null"), it.HardLink("jail/same", "jail/null"), it.File("jail/file", "kept")))))
	mustPull(t, r)
	want := listing{"jail": "/", "jail/file": "kept"}
	require.Equal(t, want, list(t, r.Dir))

	r = request(t, it.Squashfs(t, r.Dir, "-p", "jail/f.le c 666 0 0 1 3", "-p", "j b 666 0 0 7 0"))
	mustPull(t, r)
	require.Equal(t, want, list(t, r.Dir))
}

func TestLayers_BadInput(t *testing.T) {
	outside := save(t, []byte("outside"))
	var terabyte bytes.Buffer
	require.NoError(t, tar.NewWriter(&terabyte).WriteHeader(&tar.Header{Name: "huge", Size: 1 << 40}))
	for _, test := range []struct {
		cause string
		layer []byte
	}{
		{"leads outside", it.Tar(t, it.File("a/../../b", ""))},
		{"leads outside", it.Tar(t, it.HardLink("a", "../b"))},
		{`"../\x1b[2J\n"`, it.Tar(t, it.File("../\x1b[2J\n", ""))},
		{"not in the image", it.Tar(t, it.HardLink("a", outside))},
		{"not in the image", it.Tar(t, it.Symlink("out", path.Dir(outside)), it.HardLink("a", "out/image"))},
		{"names no file", it.Tar(t, it.File(".wh...", ""))},
		{"too many levels", it.Tar(t, it.Symlink("a", "a"), it.File("a/b", ""))},
		{"too long", it.Tar(t, it.File(strings.Repeat("a/", 100_000)+"b", ""))},
		{"more than 256 GiB", terabyte.Bytes()},
		{"unexpected EOF", it.Tar(t, it.File("a", noise(2000)))[:1000]},
		{"invalid tar header", []byte(noise(2000))},
		{"zstd window", []byte("\x28\xb5\x2f\xfd\x00\xa8\x01\x00\x00")},
	} {
		img := it.Image(t, it.Config{}, static.NewLayer(test.layer, types.OCILayer))
		require.NotErrorIs(t, requireRefusal(t, request(t, it.Layout(t, img)), test.cause), ErrUnavailable)
	}
}

func TestLimits(t *testing.T) {
	used := amount{Bytes: maxBytes - blockBytes, Files: maxFiles - 1}
	require.NoError(t, used.add(1, 1))
	require.Equal(t, errTooMany, used.add(0, 1))
	require.Equal(t, errTooLarge, used.add(1, 0))
}

func TestReserve_PrecedesWrites(t *testing.T) {
	var entries []it.Entry
	for i := range 20 {
		entries = append(entries, it.File(fmt.Sprintf("%d/implied/file", i), noise(20_000)))
	}
	r := request(t, it.Layout(t, imageOf(t, entries...)))
	full := errors.New("the cache is full")
	var granted amount
	r.Reserve = func(bytes, files uint64) error {
		written := slices.Collect(maps.Values(list(t, r.Dir)))
		require.LessOrEqual(t, len(written), int(granted.Files))
		require.LessOrEqual(t, len(strings.Join(written, "")), int(granted.Bytes))
		if files > 50 {
			return full
		}
		granted = amount{bytes, files}
		return nil
	}
	_, err := Pull(t.Context(), r)
	require.Same(t, full, err)
	require.LessOrEqual(t, len(list(t, r.Dir)), 50)
}

func (l listing) deleteBelow(dir string) {
	maps.DeleteFunc(l, func(name, _ string) bool { return strings.HasPrefix(name, dir+"/") })
}

// drawChanges changes a directory of the model, and returns the entries that say so. The model
// applies whiteouts first, while the layer has them anywhere among their siblings.
func (l listing) drawChanges(random *rand.Rand, dir string) []it.Entry {
	var markers []it.Entry
	if random.IntN(6) == 0 {
		l.deleteBelow(dir)
		markers = append(markers, it.File(dir+"/"+opaqueMarker, ""))
	}
	bases := []string{"a", "b", "c"}
	if base := bases[random.IntN(3)]; random.IntN(2) == 0 {
		delete(l, dir+"/"+base)
		l.deleteBelow(dir + "/" + base)
		markers = append(markers, it.File(dir+"/"+whiteoutPrefix+base, ""))
	}
	var entries []it.Entry
	for i, base := range bases {
		name, sibling := dir+"/"+base, dir+"/"+bases[(i+1)%3]
		switch kind := random.IntN(8); {
		case kind < 3 && strings.Count(name, "/") < 3:
			l[name] = "/"
			entries = append(append(entries, it.Dir(name)), l.drawChanges(random, name)...)
			continue
		case kind == 3:
			l[name] = fmt.Sprint(random.Int())
			entries = append(entries, it.File(name, l[name]))
		case kind == 4:
			l[name] = "-> /" + sibling
			entries = append(entries, it.Symlink(name, "/"+sibling))
		case kind == 5 && l[sibling] != "" && l[sibling] != "/":
			l[name] = l[sibling]
			entries = append(entries, it.HardLink(name, sibling))
		default:
			continue
		}
		l.deleteBelow(name)
	}
	for _, marker := range markers {
		entries = slices.Insert(entries, random.IntN(len(entries)+1), marker)
	}
	return entries
}

// TestLayers_MatchAModel gives each seed a directory of one image.
func TestLayers_MatchAModel(t *testing.T) {
	const seeds = 100
	want, entries := listing{}, make([][]it.Entry, 5)
	for seed := range uint64(seeds) {
		random, dir := rand.New(rand.NewPCG(seed, 0)), fmt.Sprint("seed", seed)
		model := listing{dir: "/"}
		for i := range entries {
			entries[i] = append(append(entries[i], model.drawChanges(random, dir)...), it.Dir(dir))
		}
		maps.Copy(want, model)
	}
	var layers []v1.Layer
	for _, layer := range entries {
		layers = append(layers, it.PlainLayer(t, layer...))
	}
	r := request(t, it.Layout(t, it.Image(t, it.Config{}, layers...)))
	result := mustPull(t, r)
	require.Equal(t, want, list(t, r.Dir))
	require.EqualValues(t, len(want)+1, result.Files)
}
