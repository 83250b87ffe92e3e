package keeper

import (
	"encoding/binary"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"muster/cmd/internal/sys/userpath"
	"muster/cmd/testing/need"
)

// linkedAgainst returns just enough of an ELF file to name a library.
func linkedAgainst(library string) string { return linkedWithPath(library, entryRunPath, "") }

// linkedWithPath adds a search path, with the tag entryRPath or entryRunPath.
func linkedWithPath(library string, tag uint64, path string) string {
	const entries, names = elfHeader + 2*elfSegment, elfHeader + 2*elfSegment + 3*elfEntry
	file, _ := binary.Append([]byte(elfMagic+"\x00\x00"), binary.LittleEndian, []uint64{
		0, 0, 0, elfHeader, 0, 0, 2,
		segmentLoad, 0, 0, 0, names + 1, 0, 0,
		segmentDynamic, entries, 0, 0, 3 * elfEntry, 0, 0,
		entryNeeded, 0, entryStrings, names, tag, uint64(len(library) + 1),
	})
	return string(file) + library + "\x00" + path
}

// withPrograms returns a function that sets a command in a directory with programs of each kind.
// In its line, ~ is a space within a word.
func withPrograms(t *testing.T) func(s *Spec, line string) {
	dir := t.TempDir()
	require.NoError(t, syscall.Mkfifo(dir+"/fifo", 0o700))
	for name, content := range map[string]string{
		"bin/python3": linkedAgainst("libc.so.6"), "bin/python3.13t": linkedAgainst("libc.so.6"), "bin/python-x": linkedAgainst("libc.so.6"),
		"shims/python3": "#!/bin/sh", "train": "#!/usr/bin/env -S python3 -u", "uv": "#!/usr/bin/env -S nice python3", "bare": "python3 x",
		"pyenv/shims/python3": "#!/usr/bin/env bash\n" + `exec "/opt/pyenv" exec "$program" "$@"`,
		"bin/solver":          linkedAgainst("libmpich.so.12"), "open": linkedAgainst("libmpi.so.40"), "abi": linkedAgainst("libmpi_abi.so.1"),

		"bin/numactl": linkedAgainst("libc.so.6"), "bin/taskset": linkedAgainst("libc.so.6"),
		"lib/libsolve.so": linkedAgainst("libpetsc.so"), "lib/libpetsc.so": linkedAgainst("libmpi.so.12"),
		"lib/libloop.so": linkedAgainst("libloop.so"), "loop": linkedWithPath("libloop.so", entryRPath, "lib"),
		"bin/rpath":   linkedWithPath("libsolve.so", entryRPath, "/absent:$ORIGIN/../lib"),
		"bin/runpath": linkedWithPath("libpetsc.so", entryRunPath, "${ORIGIN}/../lib"), "indirect": linkedAgainst("libsolve.so"),
	} {
		require.NoError(t, os.MkdirAll(filepath.Dir(dir+"/"+name), 0o700))
		require.NoError(t, os.WriteFile(dir+"/"+name, []byte(content), 0o700))
	}
	require.NoError(t, os.Symlink("bin/rpath", dir+"/link"))
	return func(s *Spec, line string) {
		words := strings.Fields(line)
		for i := range words {
			words[i] = strings.NewReplacer("~", " ", "DIR", dir).Replace(words[i])
		}
		s.Program, s.Args, s.WorkingDirectory = words[0], words[1:], dir
		s.Env = append(s.Env, "PATH="+dir+"/bin:/usr/bin:/bin", "BIN="+dir+"/bin")
	}
}

func TestGuessProgram(t *testing.T) {
	t.Parallel()
	set, python := withPrograms(t), guess{python: true}
	for line, want := range map[string]guess{
		"python3 x": python, "bin/python3.13t": python, "./train": python, "env -uA --unset B C=1 python3": python,
		"pyenv/shims/python3": python, "env PATH=DIR/pyenv/shims ./train": python,
		"python-x": {}, "shims/python3": {}, "env PATH=DIR/shims ./train": {}, "./uv": {}, "./bare": {}, "env -u python3 true": {},
		"env A=1 solver": {linked: mpich}, "env --chdir=bin -- ./solver": {linked: mpich}, "./abi": {linked: eitherMPI},
		"env -i bin/solver": {}, "env ./fifo": {}, "env -u": {},

		"nice solver": {linked: mpich}, "timeout -s KILL 1h stdbuf -o L solver": {linked: mpich}, "nice ./open": {linked: openMPI},
		"taskset -c 0-3 numactl --membind 0 env A=1 nice -n 5 bin/solver": {linked: mpich},
		"nice": {}, "nice python3 solver": {}, "nice ./train solver": {}, "nice env -i bin/solver": {}, "true solver": {},

		"rpath": {linked: mpich}, "./link": {linked: mpich}, "nice runpath": {linked: mpich}, "./indirect": {}, "./loop": {},
		"env LD_LIBRARY_PATH=/absent:lib ./indirect": {linked: mpich},
	} {
		s := Spec{MPI: &MPI{}, Standby: &Standby{}}
		set(&s, line)
		path, first := readProgram(userpath.FS{}, s)
		got := guessProgram(userpath.FS{}, s, path, first)
		got.stamp = Stamp{}
		assert.Equal(t, want, got, line)
	}
}

func TestLoader_ReadsTheCacheOfLdconfig(t *testing.T) {
	l := loader{cache: []byte("\x00libx.so\x00/lib/libx.so.1\x00/opt/a/libx.so\x00/opt/liblibx.so\x00/b/libx.so\x00")}
	require.Equal(t, []string{"/opt/a", "/b"}, l.cachedDirs("libx.so"))
}

func TestWrappedMPI(t *testing.T) {
	t.Parallel()
	set := withPrograms(t)
	for line, want := range map[string]mpiFamily{
		"timeout 1h solver": mpich, "nice ./fifo ./open": openMPI, "python3 -m mpi4py.run x": eitherMPI,
		"sh -c python3~x;cd~bin&&./solver>out": mpich, `sh -c "$BIN"/solver`: mpich,
		"python3 x ./open": noMPI, "nice mpiexec.hydra solver": noMPI, "env -u solver true": noMPI,
	} {
		var s Spec
		set(&s, line)
		_, got := wrappedMPI(userpath.FS{}, s)
		assert.Equal(t, want, got, line)
	}
}

func TestLoneRanks_GetOneWarning(t *testing.T) {
	need.RealTime(t) // wrappedTimeout bounds the search
	t.Parallel()
	set := withPrograms(t)
	output := func(line string, mpi MPI) string {
		s := run(t, "", func(s *Spec) { s.MPI = &mpi; set(s, line) })
		s.end()
		return s.log()
	}
	require.Regexp(t, `"solver" is an MPI program behind a wrapper, .*: use --mpi,`, output("true solver", MPI{IfLinked: true}))
	require.Contains(t, output("true ./abi", MPI{IfLinked: true}), "--mpi for MPICH, --mpirun for Open MPI")
	require.Empty(t, output("true solver", MPI{IfLinked: true, Rank: 1}))
	require.Empty(t, output("true solver", MPI{}))
}

func TestOverriddenByEnv(t *testing.T) {
	attempt := func(port, word string) Spec {
		return Spec{Program: "env", Args: []string{word, "python3"}, Env: []string{"MASTER_PORT=" + port, "SEED=1"}}
	}
	require.Empty(t, overriddenByEnv(attempt("1", "SEED=2"), attempt("2", "SEED=2")))
	require.Contains(t, overriddenByEnv(attempt("1", "MASTER_PORT=1"), attempt("2", "MASTER_PORT=1")), "MASTER_PORT")
}

func TestArgumentOnADeadMount_HoldsUpNoProgram(t *testing.T) {
	need.RealTime(t) // it mounts a file system
	t.Parallel()
	dead := need.DeadMount(t)
	s := run(t, "echo ran "+dead+"/data", func(s *Spec) { s.MPI = &MPI{IfLinked: true, Size: 2} })
	require.Zero(t, s.end().Code)
	require.Contains(t, s.log(), "ran")
}
