package keeper

import (
	"bufio"
	"bytes"
	"debug/elf"
	"errors"
	"io"
	"math/rand/v2"
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

type mapStore map[string]string

func (mapStore) init()                   {}
func (mapStore) barrier() error          { return nil }
func (m mapStore) put(key, value string) { m[key] = value }

func (m mapStore) get(key string) (string, bool, error) {
	value, found := m[key]
	return value, found, nil
}

const pmiInit = "cmd=init pmi_version=1 pmi_subversion=1\n"

func converse(lines string) (responses []string, err error) {
	d := pmiDialog{mpi: MPI{Size: 3, Name: "kvs"}, store: mapStore{}}
	err = d.serve(strings.NewReader(lines), func(line string) error {
		responses = append(responses, line)
		return nil
	})
	return responses, err
}

func TestPMIDialog_Responds(t *testing.T) {
	long := strings.Repeat("v", maxPMIValue)
	lines, want := "", []string(nil)
	for _, step := range [][2]string{
		{"cmd=init pmi_version=2 pmi_subversion=0", "cmd=response_to_init rc=-1 pmi_version=1 pmi_subversion=1"},
		{"pmi_subversion=1  cmd=init pmi_version=1 more=1 ", "cmd=response_to_init rc=0 pmi_version=1 pmi_subversion=1"},
		{"cmd=get_maxes", "cmd=maxes rc=0 kvsname_max=256 keylen_max=64 vallen_max=1024"},
		{"cmd=get_appnum", "cmd=appnum rc=0 appnum=0"},
		{"cmd=get_universe_size", "cmd=universe_size rc=0 size=3"},
		{"cmd=get_my_kvsname", "cmd=my_kvsname rc=0 kvsname=kvs"},
		{"cmd=put kvsname=kvs key=a value=x key=b cmd=abort", "cmd=put_result rc=0"},
		{"cmd=put kvsname=kvs key=long value=" + long, "cmd=put_result rc=0"},
		{"cmd=put kvsname=kvs key=long value=v" + long, "cmd=put_result rc=-1 msg=invalid_length"},
		{"cmd=put kvsname=other key=a value=y", "cmd=put_result rc=-1 msg=unknown_kvsname"},
		{"cmd=barrier_in", "cmd=barrier_out rc=0"},
		{"cmd=get kvsname=kvs key=a", "cmd=get_result rc=0 value=x key=b cmd=abort"},
		{"cmd=get kvsname=kvs key=long", "cmd=get_result rc=0 value=" + long},
		{"cmd=get kvsname=kvs key=b", "cmd=get_result rc=-1 msg=key_not_found"},
		{"cmd=lookup_name service=s", "cmd=lookup_result rc=-1 msg=not_supported"},
		{
			"mcmd=spawn\ntotspawns=2\nspawnssofar=1\nendcmd\nmcmd=spawn\ntotspawns=2\nspawnssofar=2\nendcmd",
			"cmd=spawn_result rc=-1 msg=not_supported",
		},
		{"cmd=finalize", "cmd=finalize_ack rc=0"},
	} {
		lines, want = lines+step[0]+"\n", append(want, step[1]+"\n")
	}
	got, err := converse(lines)
	require.ErrorIs(t, err, io.EOF)
	require.Equal(t, want, got)
}

func TestPMIDialog_RefusesBadClients(t *testing.T) {
	put := "cmd=put kvsname=kvs key=k value=" + strings.Repeat("v", 1000) + "\n"
	for _, test := range []struct {
		lines string
		want  pmiFailure
	}{
		{"cmd=abort exitcode=7 error_msg=why\n", pmiFailure{7, "it called MPI_Abort with code 7"}},
		{"cmd=abort exitcode=-1\n", pmiFailure{255, "it called MPI_Abort with code -1"}},
		{"cmd=abort exitcode=256\n", pmiFailure{1, "it called MPI_Abort with code 256"}},
		{"cmd=abort exitcode=127\n", pmiFailure{127, ""}},
		{"cmd=barrier_in\n", pmiFailure{1, "its PMI client sent barrier_in without init"}},
		{"hello\x1b\n", pmiFailure{1, `its PMI client sent "hello\x1b", which is no request of PMI-1`}},
		{strings.Repeat("x", 5000), pmiFailure{1, "its PMI client sent a line of more than 4096 bytes"}},
		{pmiInit + strings.Repeat(put, 1000), pmiFailure{1, "its PMI client put more than 1 MiB of keys"}},
		{"mcmd=spawn" + strings.Repeat("\n", 70_000), pmiFailure{1, "its PMI client sent 65728 requests, which is the limit"}},
	} {
		_, err := converse(test.lines)
		require.Equal(t, &test.want, err)
	}
}

func FuzzPMIDialog(f *testing.F) {
	f.Add(pmiInit + "cmd=put kvsname=kvs key=a value=b c\ncmd=barrier_in\ncmd=get kvsname=kvs key=a\ncmd=finalize\n")
	f.Add("mcmd=spawn\ntotspawns=1\nspawnssofar=1\nendcmd\ncmd=abort exitcode=3\n")
	f.Fuzz(func(t *testing.T, lines string) {
		responses, err := converse(lines)
		if failure, ok := errors.AsType[*pmiFailure](err); ok {
			require.True(t, failure.code >= 1 && failure.code <= 255, failure.code)
			require.Less(t, len(failure.text), 1024)
		} else {
			require.ErrorIs(t, err, io.EOF)
		}
		require.LessOrEqual(t, len(responses), strings.Count(lines, "\n"))
		for _, response := range responses {
			require.Equal(t, len(response)-1, strings.IndexByte(response, '\n'), "one line")
			require.Less(t, len(response), maxPMIValue+64)
		}
	})
}

func TestReadNews_SkipsTheRestOfALine(t *testing.T) {
	var rounds []uint32
	var status Status
	p := Program{onPMI: func(news PMINews) { rounds = append(rounds, news.Round) }}
	const lines = `"Round":1}}` + "\n" + `{"PMI":{"Round":2}}` + "\n" + `{"Ended":true}` + "\n"
	require.NoError(t, p.readNews(bufio.NewReader(strings.NewReader(lines)), &status))
	require.True(t, status.Ended)
	require.Equal(t, []uint32{2}, rounds)
}

func TestFamilyOf(t *testing.T) {
	for family, libraries := range map[mpiFamily]string{
		mpich:   "libmpich.so.12 libmpichfort.so.12 libmpi.so.12 /opt/intel/lib/libmpi.so.12.0 libmpifort.so.12",
		openMPI: "libmpi.so.40 libmpi_mpifh.so.40 libmpi_usempif08.so.40",
		noMPI:   "libc.so.6 libmpfr.so.6 libmpir.so.23 libmpi.so.120 /mpich/libm.so.12",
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
