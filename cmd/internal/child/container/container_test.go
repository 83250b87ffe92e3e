package container

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestVariables(t *testing.T) {
	for _, test := range []struct{ outer, image, want string }{
		{"PATH=/conda/bin LD_LIBRARY_PATH=/conda/lib CONDA_PREFIX=/conda", "PATH=/opt/bin", "PATH=/opt/bin"},
		{"PATH=/conda/bin", "", "PATH=" + defaultPath},
		{"HOME=/home/ann NCCL_DEBUG=INFO", "HOME=/root NCCL_DEBUG=WARN PATH=/bin TZ=UTC", "HOME=/home/ann NCCL_DEBUG=INFO PATH=/bin TZ=UTC"},
		{"PYTHONPATH=src", "PATH=/bin", "PATH=/bin PYTHONPATH=src"},
		{"PYTHONPATH=src", "PATH=/bin PYTHONPATH=/opt/nemo", "PATH=/bin PYTHONPATH=/opt/nemo"},
		{"", "PATH=/bin A=1 A=2 alone =empty B=\x00RANK=7", "A=2 PATH=/bin"},
	} {
		require.Equal(t, strings.Fields(test.want), Variables(strings.Fields(test.outer), strings.Fields(test.image)))
	}
}

func TestBinds(t *testing.T) {
	named := []Bind{{Source: "/sets", Target: "/home/ann/data"}, {Source: "/code", Target: "/workspace"}, {Source: "/tmp", Target: "/tmp"}}
	usual := []string{"/home/ann", "/home/ann/", "/workspace/src", "/workspace2", "/usr/", "/", "", "relative"}
	binds, err := Binds([]string{"/tmp"}, usual, named)
	require.NoError(t, err)
	var sources []string
	for _, b := range binds {
		sources = append(sources, b.Source)
	}
	require.Equal(t, "/proc /sys /dev /tmp /workspace2 /code /tmp /etc/hosts /etc/hostname /etc/resolv.conf /home/ann /sets",
		strings.Join(sources, " "))

	binds, err = Binds(nil, []string{"/shared/home/ann"}, []Bind{{Source: "/shared", Target: "/shared", ReadOnly: true}})
	require.NoError(t, err)
	require.Equal(t, Bind{Source: "/shared/home/ann", Target: "/shared/home/ann"}, binds[len(binds)-1], "the home stays writable")

	_, err = Binds([]string{"/var/tmp"}, nil, []Bind{{Source: "/data", Target: "/var"}})
	require.ErrorContains(t, err, `the mount on "/var" would hide /var/tmp`)
}
