package exe

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"muster/cmd/internal/sys/userpath"
)

// Many programs reach MPI only through a library, such as PETSc or HDF5. This file finds the
// libraries of a program as ld.so(8) does, so it opens only paths that the program will open too.
// It does not run ldd, which could execute the program.

const (
	maxLibraries   = 512 // libraries that are read for one program
	maxNeeded      = 128 // dependencies that are followed for one library
	maxLibraryDirs = 256 // directories that are searched for one library

	loaderCache    = "/etc/ld.so.cache"
	maxLoaderCache = 4 << 20
)

var (
	// runtimeLibraries need no MPI. Most programs name only these, and then no library is read.
	runtimeLibraries = []string{
		"libc", "libm", "libdl", "librt", "libutil", "libpthread", "libgcc_s", "libstdc++", "libz", "libtinfo",
		"ld-linux-x86-64", "ld-linux-aarch64",
	}
	defaultLibraryDirs = []string{"/lib64", "/usr/lib64", "/lib", "/usr/lib", "/usr/local/lib"}
)

// object is a program or a library, as the loader has found it.
type object struct {
	linkage
	path      string
	inherited []string // the DT_RPATH of the objects through which it was loaded
}

// loader finds the libraries of one command.
type loader struct {
	files   userpath.FS
	command Command
	cache   []byte // nil until it is needed
}

// loadedMPI returns the family of the first MPI library that the program at path loads.
func loadedMPI(files userpath.FS, c Command, path string) MPIFamily {
	l := loader{files: files, command: c}
	program, ok := l.read(path)
	if !ok {
		return NoMPI
	}
	if len(program.rpath+program.runpath) > 0 {
		program.path = files.Resolve(path) // the $ORIGIN of a program follows links
	}
	sought := map[string]bool{}
	for queue := []object{program}; len(queue) > 0; queue = queue[1:] {
		parent := queue[0]
		for _, name := range parent.needed {
			if family := familyOf(name); family != NoMPI {
				return family
			}
		}
		for _, name := range parent.needed {
			stem, _, _ := strings.Cut(name, ".so")
			if sought[name] || len(sought) >= maxLibraries || slices.Contains(runtimeLibraries, stem) {
				continue
			}
			sought[name] = true
			if library, ok := l.find(name, parent); ok {
				library.needed = slices.Clone(library.needed[:min(len(library.needed), maxNeeded)])
				queue = append(queue, library)
			}
		}
	}
	return NoMPI
}

// find returns a library that parent needs. It searches DT_RPATH unless parent has a DT_RUNPATH,
// then LD_LIBRARY_PATH, DT_RUNPATH, the cache of ldconfig, and the default directories.
func (l *loader) find(name string, parent object) (object, bool) {
	rpath := parent.inherited
	if parent.runpath == "" {
		rpath = slices.Concat(l.dirsOf(parent.rpath, parent), rpath)
		rpath = rpath[:min(len(rpath), maxLibraryDirs)]
	}
	dirs := slices.Concat(l.dirsOf(ValueOf(l.command.Env, "LD_LIBRARY_PATH"), parent), l.dirsOf(parent.runpath, parent))
	if parent.runpath == "" {
		dirs = slices.Concat(rpath, dirs)
	}
	var library object
	var ok bool
	if strings.Contains(name, "/") {
		library, ok = l.read(l.expand(name, parent))
	} else {
		library, ok = l.readFirst(dirs, name)
		if !ok {
			library, ok = l.readFirst(append(l.cachedDirs(name), defaultLibraryDirs...), name)
		}
	}
	library.inherited = rpath
	return library, ok
}

func (l *loader) readFirst(dirs []string, name string) (object, bool) {
	for _, dir := range dirs[:min(len(dirs), maxLibraryDirs)] {
		if library, ok := l.read(dir + "/" + name); ok { // Join would remove a .. together with the link before it
			return library, true
		}
	}
	return object{}, false
}

// read reads the linkage of a file. ok is false unless it is 64-bit ELF with a dynamic section.
func (l *loader) read(path string) (o object, ok bool) {
	o.path = path
	_ = l.files.Read(path, func(file *os.File) { o.linkage, ok = readLinkage(file) })
	return o, ok
}

// dirsOf splits and expands a search path of parent. It truncates a list that is too long.
func (l *loader) dirsOf(list string, parent object) (dirs []string) {
	if list == "" {
		return nil
	}
	size := 0
	for dir := range strings.SplitSeq(list, ":") {
		dir = l.expand(dir, parent)
		size += len(dir)
		if len(dirs) == maxLibraryDirs || size > 2*maxSearchPath {
			break
		}
		dirs = append(dirs, dir)
	}
	return dirs
}

// expand replaces a leading $ORIGIN with the directory of parent, and resolves a relative path
// against the working directory.
func (l *loader) expand(path string, parent object) string {
	for _, variable := range []string{"$ORIGIN", "${ORIGIN}"} {
		if rest, ok := strings.CutPrefix(path, variable); ok {
			origin, _ := filepath.Split(parent.path)
			return origin + "." + rest
		}
	}
	if filepath.IsAbs(path) {
		return path
	}
	return PathFrom(l.command.WorkingDirectory, ".") + "/" + path
}

// cachedDirs returns the directories in which ldconfig has found a library. Each format of its
// cache stores whole paths between zero bytes, so the index need not be parsed.
func (l *loader) cachedDirs(name string) (dirs []string) {
	if l.cache == nil {
		l.cache = []byte{}
		_ = l.files.Read(loaderCache, func(file *os.File) {
			if info, err := file.Stat(); err == nil {
				l.cache = readAtMost(file, 0, uint64(min(info.Size(), maxLoaderCache)))
			}
		})
	}
	for rest := l.cache; ; {
		before, after, found := bytes.Cut(rest, []byte("/"+name+"\x00"))
		if !found {
			return dirs
		}
		start := bytes.LastIndexByte(before, 0) + 1
		dirs = append(dirs, string(before[start:]))
		rest = after
	}
}
