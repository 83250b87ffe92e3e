package exe

import (
	"os"
	"path/filepath"
	"slices"
	"strings"

	"muster/cmd/internal/sys/userpath"
)

// MPIFamily is a group of MPI libraries that start in the same way.
type MPIFamily int

// The families of MPI.
const (
	NoMPI     MPIFamily = iota
	MPICH               // also Intel MPI and MVAPICH, which have its names and versions
	OpenMPI             // it needs PMIx
	EitherMPI           // the standard ABI or mpi4py, which work with both families
)

// familyOf classifies the name of a shared library. Both families have a libmpi, with different
// versions. A program in Fortran or C++ may name only the library for its language.
func familyOf(library string) MPIFamily {
	name, version, _ := strings.Cut(library[strings.LastIndexByte(library, '/')+1:], ".so")
	major, _, _ := strings.Cut(strings.TrimPrefix(version, "."), ".")
	switch {
	case strings.HasPrefix(name, "libmpich"),
		major == "12" && (name == "libmpi" || name == "libmpifort" || name == "libmpicxx"):
		return MPICH
	case name == "libmpi" && (major == "20" || major == "40"),
		name == "libmpi_mpifh", strings.HasPrefix(name, "libmpi_usempi"):
		return OpenMPI
	case name == "libmpi_abi":
		return EitherMPI
	}
	return NoMPI
}

// maxWrappedWords bounds the search for a program among the arguments of wrappers.
const maxWrappedWords = 64

// mpiLaunchers start the processes of an MPI program themselves.
var mpiLaunchers = []string{"mpirun", "mpiexec", "orterun", "prterun", "srun", "muster"}

// mpiTools start no MPI job, although they are linked against MPI or may name such a program.
var mpiTools = []string{
	"ompi_info", "oshmem_info", "mpichversion", "mpivars",
	"cp", "mv", "ln", "rm", "ls", "chmod", "install", "rsync", "tar", "make", "mpicc", "mpicxx", "mpif90", "mpifort",
	"test", "[", "echo", "which", "file", "stat", "ldd", "md5sum", "sha256sum",
}

// needsNoLauncher reports whether neither a program nor its arguments can run MPI alone.
func needsNoLauncher(program string) bool {
	stem, _, _ := strings.Cut(filepath.Base(program), ".")
	return slices.Contains(mpiLaunchers, stem) || slices.Contains(mpiTools, filepath.Base(program))
}

// plainWrappers run one command with their own variables and descriptors, so PMI reaches it.
var plainWrappers = []string{
	"nice", "ionice", "chrt", "choom", "taskset", "numactl", "hwloc-bind", "prlimit", "setarch",
	"timeout", "stdbuf", "nohup", "setsid", "time",
}

// LinkedMPI returns the MPI of the program that the command runs in the end, which may follow env
// and plainWrappers. It reads only files that the command will run.
func (f Found) LinkedMPI(files userpath.FS) MPIFamily {
	if !strings.HasPrefix(f.Line, elfMagic) {
		return NoMPI
	}
	c, path := f.Command, f.Path
	for range maxWrappedWords {
		var inner Command
		switch name := filepath.Base(c.Program); {
		case name == "env":
			inner, _ = BehindEnv(c)
		case slices.Contains(plainWrappers, name):
			inner = behindWrapper(files, c)
		default:
			return loadedMPI(files, c, path)
		}
		if len(inner.Args) == len(c.Args) { // no inner command was found
			return loadedMPI(files, c, path)
		}
		var line string
		c = inner
		path, line = readProgram(files, c)
		if !strings.HasPrefix(line, elfMagic) {
			break
		}
	}
	return NoMPI
}

// behindWrapper returns the command that the plain wrapper c runs, or c if it finds none. The
// command begins at the first word that names a program, since no option of these wrappers takes a
// program.
func behindWrapper(files userpath.FS, c Command) Command {
	for i, word := range c.Args[:min(len(c.Args), maxWrappedWords)] {
		if strings.HasPrefix(word, "-") {
			continue
		}
		command := c
		command.Program, command.Args = word, c.Args[i+1:]
		if _, _, err := LookPath(files, command); err == nil {
			return command
		}
	}
	return c
}

// wordsOf returns the words of a command. Those of a shell's command line take the place of that
// line, with their variables expanded, and with the word ";" before each command.
func wordsOf(c Command) []string {
	words := []string{c.Program}
	hasShell := IsShell(c.Program)
	for i, arg := range c.Args {
		isLine := hasShell && i > 0 && strings.HasPrefix(c.Args[i-1], "-") && strings.HasSuffix(c.Args[i-1], "c")
		hasShell = hasShell || IsShell(arg)
		if !isLine {
			words = append(words, arg)
			continue
		}
		for _, command := range shellCommands(os.Expand(arg, func(name string) string { return ValueOf(c.Env, name) })) {
			words = append(append(words, ";"), command...)
		}
	}
	return words
}

// WrappedMPI returns the first argument that names an MPI program, also inside a shell's command
// line. It skips the arguments of launchers, tools and Python, except for "-m mpi4py".
func WrappedMPI(files userpath.FS, c Command) (string, MPIFamily) {
	c, _ = BehindEnv(c)
	words := wordsOf(c)
	var owner string // the program whose arguments reach to the next ";"
	for i, word := range words[:min(len(words), maxWrappedWords)] {
		switch stem, _, _ := strings.Cut(filepath.Base(word), "."); {
		case word == ";":
			owner = ""
		case hasPythonsName(owner) && words[i-1] == "-m" && stem == "mpi4py":
			return stem, EitherMPI
		case owner != "" || strings.HasPrefix(word, "-"): // it names no program to check
		case i > 0 && words[i-1] == "cd":
			c.WorkingDirectory = PathFrom(c.WorkingDirectory, word)
		case hasPythonsName(word) || needsNoLauncher(word):
			owner = word
		case i > 0:
			c.Program = word
			if path, _, err := LookPath(files, c); err == nil {
				if family := loadedMPI(files, c, path); family != NoMPI {
					return word, family
				}
			}
		}
	}
	return "", NoMPI
}
