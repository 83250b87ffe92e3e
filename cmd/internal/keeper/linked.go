package keeper

import (
	"bytes"
	"encoding/binary"
	"io"
	"os"
	"strings"

	"muster/cmd/internal/userpath"
)

// mpiFamily is a group of MPI libraries that start in the same way.
type mpiFamily int

const (
	noMPI     mpiFamily = iota
	mpich               // also Intel MPI and MVAPICH, which have its names and versions
	openMPI             // it needs PMIx
	eitherMPI           // both have the library of the standard ABI, and mpi4py
)

// linkedMPI returns the family of the MPI library that a program names itself.
func linkedMPI(files userpath.FS, path string) mpiFamily {
	var libraries []string
	_ = files.Read(path, func(file *os.File) { libraries = neededLibraries(file) })
	for _, library := range libraries {
		if family := familyOf(library); family != noMPI {
			return family
		}
	}
	return noMPI
}

// familyOf classifies the name of a shared library. Both families have a libmpi, with different
// versions. A program in Fortran or C++ may name only the library for its language.
func familyOf(library string) mpiFamily {
	name, version, _ := strings.Cut(library[strings.LastIndexByte(library, '/')+1:], ".so")
	major, _, _ := strings.Cut(strings.TrimPrefix(version, "."), ".")
	switch {
	case strings.HasPrefix(name, "libmpich"), major == "12" && (name == "libmpi" || name == "libmpifort" || name == "libmpicxx"):
		return mpich
	case name == "libmpi" && (major == "20" || major == "40"), name == "libmpi_mpifh", strings.HasPrefix(name, "libmpi_usempi"):
		return openMPI
	case name == "libmpi_abi":
		return eitherMPI
	}
	return noMPI
}

// Sizes and tags of 64-bit ELF, and bounds on how much of a file is read.
const (
	elfMagic                            = "\x7fELF\x02\x01" // 64 bits, little-endian
	elfHeader, elfSegment, elfEntry     = 64, 56, 16
	segmentLoad, segmentDynamic         = 1, 2
	entryEnd, entryNeeded, entryStrings = 0, 1, 5

	maxSegments, maxEntries, maxLibraryName = 64, 512, 256
)

// neededLibraries returns the DT_NEEDED entries of a program; nil for any other file. debug/elf is
// not hardened against hostile files, reads as much as they declare, and would enlarge each keeper.
func neededLibraries(file io.ReaderAt) (names []string) {
	read := func(at, size uint64) []byte {
		data := make([]byte, size)
		n, _ := file.ReadAt(data, int64(at))
		return data[:n]
	}
	le := binary.LittleEndian
	header := read(0, elfHeader)
	if len(header) < elfHeader || !bytes.HasPrefix(header, []byte(elfMagic)) {
		return nil
	}
	type segment struct{ offset, address, size uint64 }
	var loaded []segment
	var dynamic segment
	table := read(le.Uint64(header[32:]), elfSegment*min(uint64(le.Uint16(header[56:])), maxSegments))
	for ; len(table) >= elfSegment; table = table[elfSegment:] {
		switch s := (segment{le.Uint64(table[8:]), le.Uint64(table[16:]), le.Uint64(table[32:])}); le.Uint32(table) {
		case segmentLoad:
			loaded = append(loaded, s)
		case segmentDynamic:
			dynamic = s
		}
	}
	var needed []uint64
	var texts uint64 // the address of the string table
	entries := read(dynamic.offset, min(dynamic.size, elfEntry*maxEntries))
	for ; len(entries) >= elfEntry && le.Uint64(entries) != entryEnd; entries = entries[elfEntry:] {
		switch value := le.Uint64(entries[8:]); le.Uint64(entries) {
		case entryNeeded:
			needed = append(needed, value)
		case entryStrings:
			texts = value
		}
	}
	for _, s := range loaded {
		if texts < s.address || texts-s.address >= s.size {
			continue
		}
		for _, at := range needed {
			name, _, _ := bytes.Cut(read(s.offset+texts-s.address+at, maxLibraryName), []byte{0})
			names = append(names, string(name))
		}
		break
	}
	return names
}
