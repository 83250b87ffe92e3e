package pmi

import (
	"errors"
	"io"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

type mapStore map[string]string

func (mapStore) Init()                   {}
func (mapStore) Barrier() error          { return nil }
func (m mapStore) Put(key, value string) { m[key] = value }

func (m mapStore) Get(key string) (string, bool, error) {
	value, found := m[key]
	return value, found, nil
}

const pmiInit = "cmd=init pmi_version=1 pmi_subversion=1\n"

func converse(lines string) (responses []string, err error) {
	d := Dialog{Size: 3, Name: "kvs", Store: mapStore{}}
	err = d.Serve(strings.NewReader(lines), func(line string) error {
		responses = append(responses, line)
		return nil
	})
	return responses, err
}

func TestPMIDialog_Responds(t *testing.T) {
	long := strings.Repeat("v", maxValue)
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
		want  Failure
	}{
		{"cmd=abort exitcode=7 error_msg=why\n", Failure{7, "it called MPI_Abort with code 7"}},
		{"cmd=abort exitcode=-1\n", Failure{255, "it called MPI_Abort with code -1"}},
		{"cmd=abort exitcode=256\n", Failure{1, "it called MPI_Abort with code 256"}},
		{"cmd=abort exitcode=127\n", Failure{127, ""}},
		{"cmd=barrier_in\n", Failure{1, "its PMI client sent barrier_in without init"}},
		{"hello\x1b\n", Failure{1, `its PMI client sent "hello\x1b", which is no request of PMI-1`}},
		{strings.Repeat("x", 5000), Failure{1, "its PMI client sent a line of more than 4096 bytes"}},
		{pmiInit + strings.Repeat(put, 1000), Failure{1, "its PMI client put more than 1 MiB of keys"}},
		{"mcmd=spawn" + strings.Repeat("\n", 70_000), Failure{1, "its PMI client sent 65728 requests, which is the limit"}},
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
		if failure, ok := errors.AsType[*Failure](err); ok {
			require.True(t, failure.Code >= 1 && failure.Code <= 255, failure.Code)
			require.Less(t, len(failure.Text), 1024)
		} else {
			require.ErrorIs(t, err, io.EOF)
		}
		require.LessOrEqual(t, len(responses), strings.Count(lines, "\n"))
		for _, response := range responses {
			require.Equal(t, len(response)-1, strings.IndexByte(response, '\n'), "one line")
			require.Less(t, len(response), maxValue+64)
		}
	})
}
