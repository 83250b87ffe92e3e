package batchnode

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"muster/cmd/internal/slurm"
	"muster/fsm"
)

// threeNodes is a job of -N3 --ntasks-per-node=2 -c2 --gres=gpu:2 --mem=1000.
func threeNodes() (nodes []Node) {
	for _, name := range []string{"a", "b", "c"} {
		nodes = append(nodes, Node{Name: name, Room: slurm.Share{CPUs: 4, GPUs: 2, Memory: 1000}})
	}
	return nodes
}

// planOf plans a line of srun in that job. Words such as SLURM_X=1 are further variables.
func planOf(line string) (plan, error) {
	env := variables{"SLURM_JOB_NUM_NODES": "3", "SLURM_NTASKS": "6", "SLURM_NTASKS_PER_NODE": "2"}
	words := strings.Fields(line)
	for len(words) > 0 && strings.HasPrefix(words[0], "SLURM_") {
		name, value, _ := strings.Cut(words[0], "=")
		env[name], words = value, words[1:]
	}
	given, _, err := slurm.SrunOptions().Parse(words, "")
	if err != nil {
		return plan{}, err
	}
	return planStep(slices.Concat(slurm.SrunVariables(env.lookUp), given), &job{Nodes: threeNodes(), GPUs: 2})
}

// layout writes the tasks of a granted step as "a:0[0 1]": node, task and GPUs.
func layout(p plan, g grant) string {
	var tasks []string
	for i, node := range g.Nodes {
		for _, t := range p.tasksOf(i, p.gpusOn(threeNodes()[node], g.GPUs[i])) {
			tasks = append(tasks, fmt.Sprintf("%s:%d%v", threeNodes()[node].Name, t.ID, t.GPUs))
		}
	}
	return strings.ReplaceAll(strings.Join(tasks, " "), "[0 1]", "")
}

// stepLayouts omits the GPUs of a task that sees both.
var stepLayouts = map[string]string{
	"":                                  "a:0 a:1 b:2 b:3 c:4 c:5",
	"-n2":                               "a:0 b:1",
	"-n4":                               "a:0 a:1 b:2 c:3",
	"-N2":                               "a:0 a:1 a:2 b:3 b:4 b:5",
	"-w b":                              "a:0 a:1 b:2 b:3 c:4 c:5",
	"-n1 -w b":                          "b:0",
	"-N2 -n2 -w c":                      "a:0 c:1",
	"-N1 -n1 -w b,c":                    "b:0",
	"-N2 -n2 -x a":                      "b:0 c:1",
	"-N1 -n1 -r2":                       "c:0",
	"-m cyclic -n5":                     "a:0 a:3 b:1 b:4 c:2",
	"--ntasks-per-node=1":               "a:0 a:1 b:2 b:3 c:4 c:5",
	"SLURM_NTASKS= --ntasks-per-node=1": "a:0 b:1 c:2",
	"-N1 -O":                            "a:0 a:1 a:2 a:3 a:4 a:5",
	"-n1 --gres=gpu:1":                  "a:0[0]",
	"-n1 --gres=none":                   "a:0[]",
	"-N1 -n2 --gpus-per-task=1":         "a:0[0] a:1[1]",
	"SLURM_GPUS_PER_TASK=1 -N1 -n2":     "a:0[0] a:1[1]",
	"SLURM_GPUS_PER_TASK=1 -n1 -G2":     "a:0",
	"SLURM_GRES=gpu:1 -n1":              "a:0[0]",
	"SLURM_NTASKS_PER_GPU=2 -N1 -n3":    "a:0[0] a:1[0] a:2[1]",

	"SLURM_GPUS_PER_TASK=1 SLURM_GPU_BIND=none -N1 -n2": "a:0 a:1",
	"SLURM_GPUS_PER_TASK=1 -N1 -n2 --gpu-bind=Closest":  "a:0 a:1",
	"SLURM_GPUS_PER_TASK=1 -N1 -n2 --gpu-bind=map_gpu:": "a:0[0] a:1[1]",
	"SLURM_GPUS_PER_TASK=1 -N1 -n2 --accel-bind=n":      "a:0[0] a:1[1]",
	"SLURM_GPU_BIND=map_gpu:1 -N1 -n2 --accel-bind=gv":  "a:0 a:1",
	"SLURM_GPU_BIND=map_gpu:1,0 -N2 -n5":                "a:0[1] a:1[0] a:2[1] b:3[1] b:4[0]",
	"-N1 -n4 --gpu-bind=map_gpu:1*2,99,1*999999":        "a:0[1] a:1[1] a:2[0] a:3[1]",
	"-N1 -n3 --gpu-bind=mask_gpu:0xF,2,0":               "a:0 a:1[1] a:2[0]",
	"-N1 -n3 --gpu-bind=single:2":                       "a:0[0] a:1[0] a:2[1]",
	"-N1 -n2 --gpu-bind=per_task:1":                     "a:0[0] a:1[1]",
	"-n1 --gres=none --gpu-bind=map_gpu:1":              "a:0[]",

	"SLURM_NTASKS= SLURM_NTASKS_PER_NODE= -N1 -G1 --ntasks-per-gpu=2": "a:0[0] a:1[0]",

	"-N1":                 `error: CPUs on each node: the job needs 6, and the job has 4`,
	"-n1 -c5":             `error: --cpus-per-task "5": CPUs on each node: the job needs 5, and the job has 4`,
	"-n1 --gres=gpu:3":    `error: --gres "gpu:3": GPUs on each node: the job needs 3, and the job has 2`,
	"-n1 --mem=2G":        `error: --mem "2G": memory on each node: the job needs 2048M, and the job has 1000M`,
	"-N4":                 `error: --nodes "4": Only allocated 3 nodes asked for 4`,
	"-x a,b,c":            `error: Only allocated 0 nodes`,
	"-w d":                `error: --nodelist "d": Requested node configuration is not available: the job has only a,b,c`,
	"-O -n1000000":        `error: a node runs at most 512 tasks`,
	"-m plane=2":          `error: block and cyclic`,
	"--gpu-bind=single:0": `error: give a number from 1`,
}

func TestPlan_LaysOutTasksAsSlurm(t *testing.T) {
	for line, want := range stepLayouts {
		p, err := planOf(line)
		if text, isError := strings.CutPrefix(want, "error: "); isError {
			assert.ErrorContains(t, err, text, line)
			continue
		}
		require.NoError(t, err, line)
		g, _, err := newRoom(threeNodes(), fsm.ClosestGPUs).reserve(t.Context(), p.want, func() { t.Fatal("it waits in an idle job:", line) })
		require.NoError(t, err, line)
		assert.Equal(t, want, layout(p, g), line)
	}
}

func TestPlan_ReportsItsBinding(t *testing.T) {
	p, err := planOf("--gpu-bind=verbose,map_gpu:1,2")
	require.NoError(t, err)
	var log strings.Builder
	gpus := []int{2, 3}
	p.reportBinding(&log, p.tasksOf(1, gpus), gpus)
	assert.Equal(t, `gpu-bind: usable_gres=0x8; bit_alloc=0xC; local_inx=0; global_list=3; local_list=3
srun: warning: --gpu-bind names none of the step's GPUs 0 to 1 for task 3, so it gets the first
gpu-bind: usable_gres=0x4; bit_alloc=0xC; local_inx=0; global_list=2; local_list=2
`, log.String())
}

func TestRoom_SharesWaitAndOtherStepsOverlap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRoom(threeNodes(), fsm.ClosestGPUs)
		ctx, end := context.WithCancel(t.Context())
		defer end()
		type started struct {
			layout  string
			release func()
		}
		start := func(line string) *started {
			p, err := planOf(line)
			require.NoError(t, err)
			s := &started{layout: "waits"}
			go func() {
				if g, release, err := r.reserve(ctx, p.want, func() {}); err == nil {
					*s = started{layout(p, g), release}
				}
			}()
			synctest.Wait()
			return s
		}
		first, second := start("-n1 -w a -G1"), start("-n1 -w a -G1")
		third := start("-n1 -w a -G1")
		assert.Equal(t, []string{"a:0[0]", "a:0[1]", "waits"}, []string{first.layout, second.layout, third.layout})
		assert.Equal(t, "a:0[0]", start("-n1 -w a -G1 --overlap").layout)
		second.release()
		synctest.Wait()
		assert.Equal(t, "a:0[1]", third.layout)

		assert.Equal(t, "b:0", start("-n1").layout, "it has the fewest steps")
		assert.Equal(t, "c:0[]", start("-n1 -c3 --gres=none").layout)
		assert.Equal(t, "waits", start("-n2 -N1 -w c --exact --gres=none").layout)
		assert.Equal(t, "c:0", start("-n1 -w c").layout)
		assert.Equal(t, "b:0", start("-n1 -w b --exclusive --mem=600").layout)
		assert.Equal(t, "waits", start("-n1 -w b --exclusive").layout, "the first has the job's GPUs")
		assert.Equal(t, "waits", start("-n1 -w b --exclusive --gres=none --mem=600").layout)
	})
}

func TestProcessMapping(t *testing.T) {
	assert.Equal(t, "(vector,(0,2,3),(2,1,2))", processMapping([]int{3, 3, 2}, false))
	assert.Equal(t, "(vector,(0,3,1))", processMapping([]int{3, 3, 2}, true))
}

// FuzzPlan checks that each step which is accepted can start in an idle job, with each task once.
func FuzzPlan(f *testing.F) {
	for line := range stepLayouts {
		f.Add(line)
	}
	f.Fuzz(func(t *testing.T, line string) {
		if strings.ContainsAny(line, "/F") || strings.Contains(line, "nodef") { // these read files
			return
		}
		p, err := planOf(line)
		if err != nil {
			return
		}
		g, isGranted := newRoom(threeNodes(), fsm.ClosestGPUs).take(p.want)
		require.True(t, isGranted)
		var ids []int
		for i, node := range g.Nodes {
			for _, task := range p.tasksOf(i, p.gpusOn(threeNodes()[node], g.GPUs[i])) {
				ids = append(ids, task.ID)
			}
		}
		slices.Sort(ids)
		require.Len(t, slices.Compact(ids), p.taskCount())
		require.Equal(t, p.taskCount()-1, ids[len(ids)-1])
	})
}

func TestRoom_BoundsTheStepsOfANode(t *testing.T) {
	r := newRoom(threeNodes(), fsm.ClosestGPUs)
	w := want{Shares: []slurm.Share{{}}, Candidates: []int{0, 1}, Overlaps: true}
	var last grant
	var isGranted bool
	for range 2 * 512 {
		last, isGranted = r.take(w)
		require.True(t, isGranted)
	}
	_, isGranted = r.take(w)
	require.False(t, isGranted)
	r.release(w, last)
	_, isGranted = r.take(w)
	require.True(t, isGranted)
}
