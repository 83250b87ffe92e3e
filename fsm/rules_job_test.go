package fsm_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/fsm"
	"muster/fsm/fsmtest"
	musterv1 "muster/proto/muster/v1"
)

func arrayOf(name string, tasks, atOnce uint32) *musterv1.JobSpec {
	return &musterv1.JobSpec{
		Job: name, Array: &musterv1.Array{Ranges: []*musterv1.Array_Range{{Last: tasks - 1}}, AtOnce: atOnce},
		Roles: []*musterv1.RoleSpec{{Name: "task", World: &musterv1.WorldSpec{Shape: &musterv1.Shape{}, Exec: &musterv1.Exec{Program: "p"}}}},
	}
}

// sweep is a pool that runs an array, and keeps few records of worlds and events.
type sweep struct {
	*fsmtest.Pool
	started []string // tasks that run, oldest first
}

func newSweep(tasks uint32) *sweep {
	settings := fsm.DefaultSettings()
	settings.EndedWorlds, settings.Events = 10, 100
	s := &sweep{Pool: fsmtest.NewPool(settings)}
	s.OnStart = func(world string) { s.started = append(s.started, world) }
	s.AddHost("a", fsmtest.GPUHost(4, 0))
	s.Do(commandOf(nil, &musterv1.SubmitJobRequest{Meta: s.Meta(), Spec: arrayOf("sweep", tasks, 0)}))
	return s
}

// finish ends the oldest task, and returns its name.
func (s *sweep) finish(code uint32) (world string) {
	world, s.started = s.started[0], s.started[1:]
	s.Exit(world, code)
	return world
}

func TestArray_TakesFewBytesForEachTask(t *testing.T) {
	t.Parallel()
	const tasks, before, measured = 100_000, 50, 250
	s := newSweep(tasks)
	size := func() int {
		file, err := fsmtest.Encode(s.State)
		require.NoError(t, err)
		return len(file)
	}
	require.Less(t, size(), tasks, "a waiting task takes less than a byte")
	require.Less(t, int(s.State.Status().Worlds), 100)
	ran, from := map[string]bool{}, 0
	for i := range before + measured {
		if i == before {
			from = size()
		}
		ran[s.finish(uint32(i%7))] = true
	}
	require.Less(t, size()-from, 16*measured)
	require.Len(t, ran, before+measured, "no task runs twice")
	require.NoError(t, s.State.Check())

	page, refusal := s.State.Tasks(fsm.AllRights(), &musterv1.TasksRequest{Job: "sweep"})
	require.Nil(t, refusal)
	require.EqualValues(t, len(page.Tasks), page.GetNextIndex())
	for i, task := range page.Tasks[:before+measured] {
		require.NotNil(t, task.Code, "task %d", i)
		require.EqualValues(t, i%7, *task.Code, "task %d", i)
	}
}

// A task that is created during a rotation has the old ciphertext, and is on no list of the leader.
func TestJob_ResealReachesLaterWorlds(t *testing.T) {
	m, callers := secured(nil, "red")
	spec := arrayOf("sweep", 5, 1)
	spec.Roles[0].World.Exec.Secrets = []*musterv1.SecretVariable{{Name: "KEY", Sealed: []byte("old"), Fingerprint: "aaaa"}}
	apply := func(c *musterv1.Command) { require.Nil(t, m.Apply(c)[0].GetRefusal()) }
	apply(commandOf(callers["red"], &musterv1.SubmitJobRequest{Meta: &musterv1.RequestMeta{Id: []byte("1")}, Spec: spec}))
	apply(commandOf(root, &musterv1.RotateRequest{Fingerprint: "bbbb"}))
	listed := m.State.SealedWith("aaaa")
	apply(commandOf(root, &musterv1.StopRequest{Meta: &musterv1.RequestMeta{Id: []byte("2")}, Worlds: []string{"sweep-0"}}))
	for _, r := range listed {
		require.Equal(t, "sweep", r.Before.SealedFor)
		r.After = &musterv1.SecretVariable{Name: "KEY", Sealed: []byte("new"), Fingerprint: "bbbb", SealedFor: "sweep"}
		apply(commandOf(nil, r))
	}
	require.Empty(t, m.State.SealedWith("aaaa"))
	require.Len(t, m.State.SealedWith("bbbb"), 3, "the job and two tasks")
	view := m.State.Jobs(fsm.AllRights(), &musterv1.JobsRequest{Job: "sweep"}).Jobs[0]
	require.Empty(t, view.Spec.Roles[0].World.Exec.Secrets[0].Sealed)
}

func TestJob_KeepsTheUploadOfAWaitingRole(t *testing.T) {
	m, callers := secured(nil, "red")
	archive, requests := &musterv1.Archive{Hash: hashOf("code"), Bytes: 1}, 0
	submit := func(spec *musterv1.JobSpec) *musterv1.Refusal {
		requests++
		meta := &musterv1.RequestMeta{Id: fmt.Append(nil, requests)}
		return m.Apply(commandOf(callers["red"], &musterv1.SubmitJobRequest{Meta: meta, Spec: spec}))[0].GetRefusal()
	}
	require.Nil(t, submit(arrayOf("first", 1, 0)))
	second := arrayOf("second", 1, 0)
	second.After, second.Roles[0].World.Upload = []*musterv1.Dependency{{Name: "first"}}, &musterv1.Upload{Hash: archive.Hash}
	require.Equal(t, "spec.roles[0].world.upload", submit(second).GetField(), "a hash alone gives no right")
	m.Apply(commandOf(callers["red"], &musterv1.KeepArchive{Archive: archive}))
	require.Nil(t, submit(second))
	m.ClockNs += int64(72 * time.Hour)
	m.Apply(commandOf(nil, &musterv1.Tick{}))
	require.Len(t, m.State.Archives(), 1)
	require.NoError(t, m.State.Check())
}

// Jobs that wait have no worlds yet, and must not promise more than the table can hold.
func TestJob_WaitingJobsCountForTheShare(t *testing.T) {
	m, callers := secured(nil, "red", "blue")
	submit := func(team string, spec *musterv1.JobSpec) *musterv1.Refusal {
		meta := &musterv1.RequestMeta{Id: []byte(spec.Job)}
		return m.Apply(commandOf(callers[team], &musterv1.SubmitJobRequest{Meta: meta, Spec: spec}))[0].GetRefusal()
	}
	require.Nil(t, submit("red", arrayOf("first", 1, 0)))
	var refusal *musterv1.Refusal
	accepted := -1
	for ; refusal == nil; accepted++ {
		spec := arrayOf(fmt.Sprint("large", accepted+1), 1, 0)
		spec.Array, spec.After, spec.Roles[0].Replicas = nil, []*musterv1.Dependency{{Name: "first"}}, fsm.MaxReplicas
		refusal = submit("red", spec)
	}
	require.Equal(t, musterv1.Reason_REASON_FULL, refusal.Reason)
	require.Equal(t, 15, accepted, "just below half of the table")
	require.Nil(t, submit("blue", arrayOf("other", 1, 0)))
}

func BenchmarkArray_Submit(b *testing.B) {
	for b.Loop() {
		p := fsmtest.NewPool(nil)
		p.Manual = true
		p.Do(commandOf(nil, &musterv1.SubmitJobRequest{Meta: p.Meta(), Spec: arrayOf("sweep", 100_000, 0)}))
	}
}

// BenchmarkArray_Task measures the life of a task in the state machine and the scheduler.
func BenchmarkArray_Task(b *testing.B) {
	s := newSweep(fsm.MaxTasks)
	for b.Loop() {
		s.finish(0)
	}
}
