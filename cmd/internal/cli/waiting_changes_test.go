package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
)

func TestScontrol_ChangesTheLimitOfAllRoles(t *testing.T) {
	p := newPartitionedPool(t)
	submit := func(name, flags, laterRole string) string {
		file := filepath.Join(t.TempDir(), "job.yaml")
		text := "name: " + name + "\ntime: 1h\ncommand: sleep\nroles: {first: {}, later: {after: first" + laterRole + "}}\n"
		require.NoError(t, os.WriteFile(file, []byte(text), 0o600))
		p.must(t, "submit --export NONE -f "+file+" "+flags)
		return strings.TrimSpace(p.must(t, "squeue -h -o %i -n "+name))
	}
	for name, flags := range map[string]string{"held": "--hold", "runs": ""} {
		id := submit(name, flags, "")
		if flags == "" {
			p.prints(t, "squeue -h -o %N -j "+id, "c1\n")
		}
		for _, step := range [][2]string{{"300", "5:00:00"}, {"30", "30:00"}, {"+5", "35:00"}} {
			p.must(t, "scontrol update JobId="+id+" TimeLimit="+step[0])
			p.expect(t, "squeue -h -o %l -j "+id, 0, "^"+step[1]+"\n$")
		}
		p.expect(t, "world get "+name+"-first-0", 0, `Time limit: +35m\b`)
		p.expect(t, "jobs -o csv "+name, 0, ",2100,")
		view, err := p.root.Cluster().Jobs(t.Context(), &musterv1.JobsRequest{Job: name})
		require.NoError(t, err)
		for _, role := range view.Jobs[0].Spec.Roles {
			assert.Equal(t, 35*time.Minute, time.Duration(role.World.TimeLimitNs), "%s of %s", role.Name, name)
		}
	}

	id := submit("unequal", "--hold", ", time: 3h")
	p.expect(t, "scontrol update TimeLimit=+5 JobId="+id, 1, "its roles have different ones")
	p.expect(t, "world get unequal-first-0", 0, `Time limit: +1h\b`)

	// A grant reaches only the world, and not the spec.
	id = p.sbatch(t, "--hold -t 60 -d singleton")
	p.become(t, "root")
	p.must(t, "scontrol update TimeLimit=30 JobId="+id)
	p.become(t, "cat")
	p.expect(t, "jobs -o csv", 0, ",1800,")
}

func TestScontrol_RemovesTheDefaultLimitOfWaitingTasks(t *testing.T) {
	p := newPartitionedPool(t)
	p.become(t, "root")
	p.must(t, "team set audio --default-time 1h")
	p.become(t, "cat")
	array := p.sbatch(t, "-a 0-2%2")
	p.prints(t, "squeue -h -Si -o %t:%l -j "+array, "R:1:00:00\nR:1:00:00\nPD:1:00:00\n")
	p.must(t, "scontrol update TimeLimit=UNLIMITED JobId="+array)
	p.expect(t, "scontrol update TimeLimit=+10 JobId="+array+"_2", 1, "the job has no time limit")
	p.expect(t, "squeue -h -o %l -j "+array, 0, `^(UNLIMITED\n){3}$`)
}

func TestBegin_IsRefusedIfItIsOutOfRange(t *testing.T) {
	p := newPartitionedPool(t)
	id := p.sbatch(t, "--hold")
	for _, begin := range []string{"now+20000weeks", "now+500000weeks", "9999-12-31T23:59-10:00"} {
		file := filepath.Join(t.TempDir(), "job.yaml")
		require.NoError(t, os.WriteFile(file, []byte("command: sleep\nbegin: "+begin+"\n"), 0o600))
		for _, line := range []string{
			"submit --begin " + begin + " -- sleep", "submit -f " + file, "sbatch --wrap sleep --begin " + begin,
			"srun --begin " + begin + " sleep", "scontrol update TimeLimit=5 JobId=" + id + " StartTime=" + begin,
		} {
			code, _, errs := p.run(t, "", line)
			assert.NotZero(t, code, line)
			assert.Contains(t, errs, "give a time before the year 2255", line)
		}
	}
	p.expect(t, "squeue -h -o %i:%l", 0, "^"+id+":UNLIMITED\n$")
}
