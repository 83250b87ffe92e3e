package exe

import (
	"bytes"
	"debug/elf"
	"math/rand/v2"
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestFamilyOf(t *testing.T) {
	for family, libraries := range map[MPIFamily]string{
		MPICH:   "libmpich.so.12 libmpichfort.so.12 libmpi.so.12 /opt/intel/lib/libmpi.so.12.0 libmpifort.so.12",
		OpenMPI: "libmpi.so.40 libmpi_mpifh.so.40 libmpi_usempif08.so.40",
		NoMPI:   "libc.so.6 libmpfr.so.6 libmpir.so.23 libmpi.so.120 /mpich/libm.so.12",
	} {
		for library := range strings.FieldsSeq(libraries) {
			require.Equal(t, family, familyOf(library), library)
		}
	}
}

func TestNeededLibraries(t *testing.T) {
	neededLibraries := func(file *bytes.Reader) []string {
		l, _ := readLinkage(file)
		return l.needed
	}
	program, err := os.ReadFile("/bin/sh")
	require.NoError(t, err)
	file, err := elf.NewFile(bytes.NewReader(program))
	require.NoError(t, err)
	want, err := file.ImportedLibraries()
	require.NoError(t, err)
	require.Equal(t, want, neededLibraries(bytes.NewReader(program)))

	random := rand.New(rand.NewPCG(1, 2))
	for range 2000 { // the damage to the headers adds up
		at := len(elfMagic) + random.IntN(1000)
		before := program[at]
		program[at] = byte(random.Uint32())
		require.LessOrEqual(t, len(neededLibraries(bytes.NewReader(program))), maxEntries)
		require.Empty(t, neededLibraries(bytes.NewReader(program[:at%elfHeader])))
		if random.IntN(20) > 0 {
			program[at] = before
		}
	}
}
