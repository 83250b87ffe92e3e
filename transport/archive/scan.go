package archive

import (
	"archive/tar"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"muster/transport/input"
)

// Listing is what an archive of a directory will have.
type Listing struct {
	// Files and Bytes are the number of its regular files, and the sum of their sizes.
	Files int
	Bytes uint64
	// Notes name the entries that stay behind although no pattern says so. Pack adds to them.
	Notes []string

	dir       string  // absolute, and without links
	entries   []entry // sorted by name
	nameBytes int
}

// entry is a file, a directory or a symbolic link.
type entry struct {
	name, target string
	kind         byte // as in tar
	size         int64
}

// Scan lists a directory without the entries that .gitignore and .musterignore files name. It
// refuses one whose files have more than limit bytes, and reads none of them.
func Scan(ctx context.Context, dir string, limit uint64) (*Listing, error) {
	dir, err := input.Abs(dir)
	if err == nil {
		dir, err = filepath.EvalSymlinks(dir)
	}
	if err != nil {
		return nil, reasonOf(err)
	}
	if info, err := os.Stat(dir); err == nil && !info.IsDir() {
		return nil, errors.New("it is not a directory; specify the directory that contains it")
	}
	ig, err := ignoresAbove(dir)
	if err != nil {
		return nil, err
	}
	l := &Listing{dir: dir}
	if err := l.walk(ctx, ".", ig); err != nil {
		return nil, err
	}
	slices.SortFunc(l.entries, func(a, b entry) int { return strings.Compare(a.name, b.name) })
	if l.Bytes > limit {
		return nil, fmt.Errorf("its files total %s, but the cluster accepts at most %s; the largest are %s; "+
			"list what the job does not need in %s",
			SizeText(l.Bytes), SizeText(limit), l.largest(func(e entry) uint64 { return uint64(e.size) }, SizeText), musterIgnore)
	}
	return l, nil
}

// walk adds what is below a directory.
func (l *Listing) walk(ctx context.Context, dir string, ig *ignores) error {
	open, err := os.Open(l.pathOf(dir))
	if err != nil {
		return unreadable(dir, err)
	}
	defer open.Close()
	ig, err = ig.enter(l.pathOf(dir))
	if err != nil {
		return err
	}
	for ctx.Err() == nil {
		some, err := open.ReadDir(256) // a directory may have millions that are ignored
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return unreadable(dir, err)
		}
		for _, found := range some {
			if err := l.walkEntry(ctx, dir, found, ig); err != nil {
				return err
			}
		}
	}
	return ctx.Err()
}

// walkEntry adds an entry of a directory and all that is below it, unless the entry is excluded.
func (l *Listing) walkEntry(ctx context.Context, dir string, found os.DirEntry, ig *ignores) error {
	name := path.Join(dir, found.Name())
	if neverTravels(found.Name(), found.IsDir()) || ig.matches(l.pathOf(name), found.IsDir()) {
		return nil
	}
	if found.Type().IsRegular() && ig.withholds(l.pathOf(name)) {
		l.notef("%q is not uploaded, since it may have credentials; pass them with --secret-env, or add !%s to %s",
			name, found.Name(), musterIgnore)
		return nil
	}
	if err := l.add(name, found); err != nil {
		return err
	}
	if found.IsDir() {
		return l.walk(ctx, name, ig)
	}
	return nil
}

// Omits reports whether a relative path names a regular file that the archive will lack.
func (l *Listing) Omits(name string) bool {
	if !filepath.IsLocal(name) {
		return false
	}
	path, _ := filepath.EvalSymlinks(l.pathOf(name))
	info, err := os.Stat(path)
	name, _ = filepath.Rel(l.dir, path)
	return err == nil && info.Mode().IsRegular() && !slices.ContainsFunc(l.entries, func(e entry) bool { return e.name == name })
}

func (l *Listing) pathOf(name string) string { return filepath.Join(l.dir, name) }

func (l *Listing) add(name string, found fs.DirEntry) (err error) {
	e := entry{name: name}
	switch found.Type() {
	case fs.ModeDir:
		e.kind = tar.TypeDir
	case fs.ModeSymlink:
		e.kind = tar.TypeSymlink
		if e.target, err = l.targetOf(name); err != nil {
			return err
		}
	case 0:
		info, err := found.Info()
		if err != nil {
			return unreadable(name, err)
		}
		e.kind, e.size = tar.TypeReg, info.Size()
		l.Files++
		l.Bytes = max(l.Bytes, l.Bytes+uint64(e.size)) // sparse files could overflow the sum
	default:
		l.notef("%q is not uploaded: it is a socket, a pipe or a device", name)
		return nil
	}
	if !fits(name) {
		return fmt.Errorf("the path %.200q… has more than %d bytes; shorten it, or list it in %s", name, maxPath, musterIgnore)
	}
	l.entries = append(l.entries, e)
	if l.nameBytes += len(name); len(l.entries) > MaxEntries || l.nameBytes > maxNameBytes {
		return fmt.Errorf("it has more than %d entries, or %d MiB of paths; most are in %s; list what the job does not need in %s",
			MaxEntries, maxNameBytes>>20, l.largest(func(entry) uint64 { return 1 }, func(n uint64) string { return fmt.Sprint(n) }), musterIgnore)
	}
	return nil
}

// maxNotes bounds Listing.Notes.
const maxNotes = 20

func (l *Listing) notef(format string, args ...any) {
	if len(l.Notes) < maxNotes {
		l.Notes = append(l.Notes, fmt.Sprintf(format, args...))
	} else if len(l.Notes) == maxNotes {
		l.Notes = append(l.Notes, "more entries are not uploaded, for similar reasons")
	}
}

// targetOf returns the target that a symbolic link has in the archive. A link that reaches an entry
// of the directory by a detour, such as an absolute path, gets the direct way.
func (l *Listing) targetOf(name string) (string, error) {
	target, err := os.Readlink(l.pathOf(name))
	if err != nil {
		return "", unreadable(name, err)
	}
	if staysInside(name, target) {
		return target, nil
	}
	if resolved, err := filepath.EvalSymlinks(l.pathOf(name)); err == nil {
		if direct, _ := filepath.Rel(l.pathOf(path.Dir(name)), resolved); staysInside(name, direct) {
			return direct, nil
		}
	}
	advice := "replace it with a copy, or list it in " + musterIgnore
	for dir := path.Dir(name); dir != "."; dir = path.Dir(dir) {
		if _, err := os.Lstat(l.pathOf(path.Join(dir, "pyvenv.cfg"))); err == nil {
			advice = fmt.Sprintf("a virtual environment does not work elsewhere, so list %q in %s", dir+"/", musterIgnore)
		}
	}
	return "", fmt.Errorf("the link %q leads outside, to %q; %s", name, target, advice)
}

func unreadable(name string, err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return changed(name)
	}
	return fmt.Errorf("cannot read %q: %w; make it readable, or list it in %s", name, reasonOf(err), musterIgnore)
}

func changed(name string) error {
	return fmt.Errorf("%q changed while the directory was read; try again, or list it in %s", name, musterIgnore)
}

// reasonOf returns an error without its path.
func reasonOf(err error) error {
	if failed := (*fs.PathError)(nil); errors.As(err, &failed) {
		return failed.Err
	}
	return err
}

// largest names the directories at the top and the files with the greatest weights.
func (l *Listing) largest(weight func(entry) uint64, text func(uint64) string) string {
	const mostDirs, mostFiles = 3, 5
	dirs, files := map[string]uint64{}, map[string]uint64{}
	for _, e := range l.entries {
		if top, _, nested := strings.Cut(e.name, "/"); nested {
			dirs[top+"/"] += weight(e)
		}
		if weight(e) > 1 {
			files[e.name] = weight(e)
		}
	}
	var named []string
	list := func(weights map[string]uint64, most int) {
		names := slices.SortedFunc(maps.Keys(weights), func(a, b string) int { return cmp.Or(cmp.Compare(weights[b], weights[a]), cmp.Compare(a, b)) })
		for _, name := range names[:min(most, len(names))] {
			named = append(named, fmt.Sprintf("%q (%s)", name, text(weights[name])))
		}
	}
	list(dirs, mostDirs)
	list(files, mostFiles)
	return cmp.Or(strings.Join(named, ", "), "the directory itself")
}

// SizeText returns a number of bytes for people, such as 1.5 MiB.
func SizeText(bytes uint64) string {
	size, unit := float64(bytes), "bytes"
	for _, next := range []string{"KiB", "MiB", "GiB", "TiB"} {
		if size >= 1024 {
			size, unit = size/1024, next
		}
	}
	return strings.TrimSuffix(fmt.Sprintf("%.1f", size), ".0") + " " + unit
}
