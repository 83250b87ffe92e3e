package cgroup

import (
	"os"
	"os/exec"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"muster/cmd/internal/sys/cgroupfs"
	"muster/cmd/testing/need"
)

func TestFence_WidensAndNarrows(t *testing.T) {
	need.RealTime(t) // it creates control groups
	f := &Fence{numbers: map[string]uint64{"zero": unix.Mkdev(1, 5), "full": unix.Mkdev(1, 7)}}
	for _, tree := range []string{"devices", "unified"} {
		t.Run(tree, func(t *testing.T) {
			parent := "/sys/fs/cgroup/" + tree
			need.Command(t, "run it as root, with cgroup 1", "test", "-w", parent+"/cgroup.procs")
			dir, err := os.MkdirTemp(parent, "muster-test-")
			require.NoError(t, err)
			g := &cgroupfs.Group{Unified: tree == "unified", Pids: dir, Devices: dir}
			defer g.Remove()
			opens := func() string {
				const script = `echo $$ >$0/cgroup.procs; for n in zero full random; do head -c0 /dev/$n && printf "$n "; done`
				out, err := exec.Command("sh", "-c", script, dir).Output()
				require.NoError(t, err)
				return string(out)
			}
			require.NoError(t, f.Apply(g, []string{"zero"}))
			require.Equal(t, "zero random ", opens())
			require.NoError(t, f.Change(g, []string{"zero", "full"}))
			require.Equal(t, "zero full random ", opens())
			require.NoError(t, f.Change(g, []string{"full"}))
			require.Equal(t, "full random ", opens())
			if g.Unified {
				require.NoError(t, attachFilter(dir, denyFilter(nil)), "the library's filter could only be replaced with CAP_SYS_ADMIN")
			}
		})
	}
}
