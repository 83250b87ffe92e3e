package exe

import (
	"bytes"
	"encoding/binary"
	"io"
	"slices"
)

// Sizes and tags of 64-bit ELF, and bounds on how much of a file is read.
const (
	elfMagic                            = "\x7fELF\x02\x01" // 64 bits, little-endian
	elfHeader, elfSegment, elfEntry     = 64, 56, 16
	segmentLoad, segmentDynamic         = 1, 2
	entryEnd, entryNeeded, entryStrings = 0, 1, 5
	entryRPath, entryRunPath            = 15, 29

	maxSegments, maxEntries, maxLibraryName = 64, 512, 256
	maxSearchPath                           = 16 << 10 // Spack lists one directory for each dependency
)

// linkage is what an ELF file tells the loader: DT_NEEDED, DT_RPATH and DT_RUNPATH.
type linkage struct {
	needed         []string
	rpath, runpath string
}

// readLinkage returns false unless a file is a dynamic program or a library. debug/elf is not
// hardened against hostile files, reads as much as they declare, and would enlarge each keeper.
func readLinkage(file io.ReaderAt) (l linkage, ok bool) {
	header := readAtMost(file, 0, elfHeader)
	if len(header) < elfHeader || !bytes.HasPrefix(header, []byte(elfMagic)) {
		return l, false
	}
	loaded, dynamic := readSegments(file, header)
	values := readDynamic(file, dynamic)
	if len(values[entryStrings]) == 0 {
		return l, false
	}
	stringsAddress := values[entryStrings][0]
	i := slices.IndexFunc(loaded, func(s segment) bool {
		return stringsAddress >= s.address && stringsAddress-s.address < s.size
	})
	if i < 0 {
		return l, false
	}
	stringsOffset := loaded[i].offset + stringsAddress - loaded[i].address
	textAt := func(at, most uint64) string {
		text, _, _ := bytes.Cut(readAtMost(file, stringsOffset+at, most), []byte{0})
		return string(text)
	}
	for _, at := range values[entryNeeded] {
		l.needed = append(l.needed, textAt(at, maxLibraryName))
	}
	if at := values[entryRPath]; len(at) > 0 {
		l.rpath = textAt(at[0], maxSearchPath)
	}
	if at := values[entryRunPath]; len(at) > 0 {
		l.runpath = textAt(at[0], maxSearchPath)
	}
	return l, true
}

// segment is a part of an ELF file, with its offset in the file and its address in memory.
type segment struct{ offset, address, size uint64 }

// readSegments returns the segments that are loaded into memory, and that for the dynamic linker.
func readSegments(file io.ReaderAt, header []byte) (loaded []segment, dynamic segment) {
	le := binary.LittleEndian
	offset := le.Uint64(header[32:])                          // e_phoff
	count := min(uint64(le.Uint16(header[56:])), maxSegments) // e_phnum
	table := readAtMost(file, offset, count*elfSegment)
	for ; len(table) >= elfSegment; table = table[elfSegment:] {
		s := segment{
			offset:  le.Uint64(table[8:]),  // p_offset
			address: le.Uint64(table[16:]), // p_vaddr
			size:    le.Uint64(table[32:]), // p_filesz
		}
		switch le.Uint32(table) {
		case segmentLoad:
			loaded = append(loaded, s)
		case segmentDynamic:
			dynamic = s
		}
	}
	return loaded, dynamic
}

// readDynamic returns the values of the dynamic section by their tags. The value of entryStrings is
// the address of the string table. Libraries and search paths are given as offsets in that table.
func readDynamic(file io.ReaderAt, dynamic segment) map[uint64][]uint64 {
	le := binary.LittleEndian
	values := map[uint64][]uint64{}
	entries := readAtMost(file, dynamic.offset, min(dynamic.size, elfEntry*maxEntries))
	for ; len(entries) >= elfEntry && le.Uint64(entries) != entryEnd; entries = entries[elfEntry:] {
		tag := le.Uint64(entries)
		values[tag] = append(values[tag], le.Uint64(entries[8:]))
	}
	return values
}

// readAtMost returns fewer bytes at the end of the file, or after an error.
func readAtMost(file io.ReaderAt, offset, size uint64) []byte {
	data := make([]byte, size)
	n, _ := file.ReadAt(data, int64(offset))
	return data[:n]
}
