package exetest

import (
	"encoding/binary"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/sys/exe"
)

// Sizes and tags of 64-bit ELF.
const (
	elfMagic                        = "\x7fELF\x02\x01"
	elfHeader, elfSegment, elfEntry = 64, 56, 16
	segmentLoad, segmentDynamic     = 1, 2
	entryNeeded, entryStrings       = 1, 5
	entryRPath, entryRunPath        = 15, 29
)

// linkedAgainst returns just enough of an ELF file to name a library.
func linkedAgainst(library string) string { return linkedWithPath(library, entryRunPath, "") }

// linkedWithPath adds a search path, with the tag entryRPath or entryRunPath.
func linkedWithPath(library string, tag uint64, path string) string {
	const entries, names = elfHeader + 2*elfSegment, elfHeader + 2*elfSegment + 3*elfEntry
	// The rows are the rest of the header, two program headers, and the dynamic section.
	file, _ := binary.Append([]byte(elfMagic+"\x00\x00"), binary.LittleEndian, []uint64{
		0, 0, 0, elfHeader, 0, 0, 2,
		segmentLoad, 0, 0, 0, names + 1, 0, 0,
		segmentDynamic, entries, 0, 0, 3 * elfEntry, 0, 0,
		entryNeeded, 0, entryStrings, names, tag, uint64(len(library) + 1),
	})
	return string(file) + library + "\x00" + path
}

// Programs fills a directory with programs of each kind, and returns a parser for commands that run
// there. In a command, ~ stands for a space within a word, and DIR for the directory.
func Programs(t *testing.T) func(line string) exe.Command {
	dir := t.TempDir()
	require.NoError(t, syscall.Mkfifo(dir+"/fifo", 0o700))
	for name, content := range map[string]string{
		"bin/python3":         linkedAgainst("libc.so.6"),
		"bin/python3.13t":     linkedAgainst("libc.so.6"),
		"bin/python-x":        linkedAgainst("libc.so.6"),
		"shims/python3":       "#!/bin/sh",
		"train":               "#!/usr/bin/env -S python3 -u",
		"uv":                  "#!/usr/bin/env -S nice python3",
		"bare":                "python3 x",
		"pyenv/shims/python3": "#!/usr/bin/env bash\n" + `exec "/opt/pyenv" exec "$program" "$@"`,

		"bin/solver":  linkedAgainst("libmpich.so.12"),
		"open":        linkedAgainst("libmpi.so.40"),
		"abi":         linkedAgainst("libmpi_abi.so.1"),
		"bin/numactl": linkedAgainst("libc.so.6"),
		"bin/taskset": linkedAgainst("libc.so.6"),

		"lib/libsolve.so": linkedAgainst("libpetsc.so"),
		"lib/libpetsc.so": linkedAgainst("libmpi.so.12"),
		"lib/libloop.so":  linkedAgainst("libloop.so"),
		"loop":            linkedWithPath("libloop.so", entryRPath, "lib"),
		"bin/rpath":       linkedWithPath("libsolve.so", entryRPath, "/absent:$ORIGIN/../lib"),
		"bin/runpath":     linkedWithPath("libpetsc.so", entryRunPath, "${ORIGIN}/../lib"),
		"indirect":        linkedAgainst("libsolve.so"),
	} {
		require.NoError(t, os.MkdirAll(filepath.Dir(dir+"/"+name), 0o700))
		require.NoError(t, os.WriteFile(dir+"/"+name, []byte(content), 0o700))
	}
	require.NoError(t, os.Symlink("bin/rpath", dir+"/link"))
	return func(line string) exe.Command {
		words := strings.Fields(line)
		for i := range words {
			words[i] = strings.NewReplacer("~", " ", "DIR", dir).Replace(words[i])
		}
		env := []string{"PATH=" + dir + "/bin:/usr/bin:/bin", "BIN=" + dir + "/bin"}
		return exe.Command{Program: words[0], Args: words[1:], Env: env, WorkingDirectory: dir}
	}
}
