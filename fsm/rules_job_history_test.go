package fsm_test

import (
	"bytes"
	"fmt"
	"io"
	"math"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"muster/fsm"
	"muster/fsm/fsmtest"
	musterv1 "muster/proto/muster/v1"
)

// poolWithHistory returns a pool without hosts that forgets each world at its end.
func poolWithHistory(t testing.TB, n int, ownerOf func(int) string) *fsmtest.Pool {
	settings := fsm.DefaultSettings()
	settings.EndedWorlds = 0
	p := fsmtest.NewPool(settings)
	state, err := fsm.Decode(bytes.NewReader(fsmtest.WithHistory(p.State, n, p.Seal().WallMs, ownerOf)))
	require.NoError(t, err)
	p.State, p.Manual = state, true
	return p
}

func fiftyOwners(i int) string { return fmt.Sprint("user", i%50) }

func oneRank(name string) *musterv1.WorldSpec {
	return &musterv1.WorldSpec{World: name, Shape: &musterv1.Shape{}, Exec: &musterv1.Exec{Program: "p"}}
}

func summaryOf(s *fsm.State, name string) *musterv1.JobSummary {
	found, _ := s.FindJob(fsm.AllRights(), &musterv1.FindJobRequest{Name: name})
	return found.GetJob()
}

func TestJobHistory_TheOwnerWithTheMostLosesTheOldest(t *testing.T) {
	t.Parallel()
	p := poolWithHistory(t, fsm.MaxHistory, func(i int) string { return []string{"rare", "busy"}[min(i, 1)] })
	p.Create("", "rare", oneRank("w"))
	p.Stop("w")
	for name, isKept := range map[string]bool{"past-0": true, "past-1": false, "past-2": true, "w": true} {
		require.Equal(t, isKept, summaryOf(p.State, name) != nil, name)
	}
}

func TestJobHistory_ASnapshotDoesNotChange(t *testing.T) {
	t.Parallel()
	p := poolWithHistory(t, 500, fiftyOwners)
	before, err := fsmtest.Encode(p.State)
	require.NoError(t, err)
	frozen, err := p.State.Freeze()
	require.NoError(t, err)
	p.Create("", "", oneRank("w"))
	p.Stop("w")
	require.True(t, summaryOf(p.State, "w").GetOnlyHistory())
	var after bytes.Buffer
	_, err = frozen.WriteTo(&after)
	require.NoError(t, err)
	require.Equal(t, before, after.Bytes())
}

func TestJobHistory_CutsAndMarksLongTexts(t *testing.T) {
	t.Parallel()
	p, long, spec := poolWithHistory(t, 0, nil), strings.Repeat("é", 120), oneRank("w")
	spec.Exec.Args = slices.Repeat([]string{long}, 100)
	labels := []*musterv1.Label{{Key: "a", Value: long}, {Key: "b", Value: "short"}}
	p.Do(commandOf(nil, &musterv1.UpsertWorldRequest{Meta: p.Meta(), Spec: spec, Labels: labels}))
	p.Do(commandOf(nil, &musterv1.StopRequest{Meta: p.Meta(), Worlds: []string{"w"}, Reason: long}))
	v := summaryOf(p.State, "w")
	require.Less(t, proto.Size(v), 500)
	require.Regexp(t, `^p 'é+\.\.\.$`, v.Command)
	require.Regexp(t, `é\.\.\.$`, v.Reason)
	require.True(t, v.LabelsCut)
	require.Len(t, v.Labels, 1)
}

func TestJobHistory_RefusesAlteredRecords(t *testing.T) {
	t.Parallel()
	file := fsmtest.WithHistory(poolWithHistory(t, 0, nil).State, 2, 0, fiftyOwners)
	merge := func(more *musterv1.JobSummary) func(*musterv1.PastJob) {
		return func(p *musterv1.PastJob) { p.Summary, _ = proto.MarshalOptions{}.MarshalAppend(p.Summary, more) }
	}
	for name, alter := range map[string]func(*musterv1.PastJob){
		"unreadable":         func(p *musterv1.PastJob) { p.Summary = append(p.Summary, 0xff) },
		"a future number":    func(p *musterv1.PastJob) { p.Ended++ },
		"a future time":      func(p *musterv1.PastJob) { p.EndedNs++ },
		"a generation twice": merge(&musterv1.JobSummary{Generation: 1}),
		"living":             merge(&musterv1.JobSummary{Status: musterv1.Status_STATUS_LIVE}),
		"too large":          merge(&musterv1.JobSummary{Command: strings.Repeat("x", 3000+fsm.MaxPastBillBytes)}),
	} {
		records, _, _ := fsmtest.Records(file)
		last := &musterv1.Record{}
		require.NoError(t, proto.Unmarshal(records[len(records)-1], last))
		alter(last.GetPastJob())
		records[len(records)-1], _ = proto.Marshal(last)
		_, err := fsm.Decode(bytes.NewReader(fsmtest.File(records)))
		require.ErrorContains(t, err, "a record of the history", name)
	}
}

func TestListJobs_HasEachJobOnceAcrossStepsAndPages(t *testing.T) {
	t.Parallel()
	const past, each = 15_000, 450
	p := poolWithHistory(t, past, fiftyOwners)
	p.Do(commandOf(nil, &musterv1.SetRequest{Meta: p.Meta(), Changes: []*musterv1.SettingChange{{Name: "ended-worlds", Value: 300}}}))
	var arrays, worlds, ended []string
	for i := range past {
		ended = append(ended, fmt.Sprint("past-", i))
	}
	for i := range 2 * each {
		array, world := fmt.Sprintf("a%03d", i), fmt.Sprint("w", i)
		p.Do(commandOf(nil, &musterv1.SubmitJobRequest{Meta: p.Meta(), Spec: arrayOf(array, 1, 0)}))
		if p.Create("", "", oneRank(world)); i%2 == 0 {
			arrays, worlds = append(arrays, array), append(worlds, world)
			continue
		}
		p.Stop(array + "-0")
		p.Stop(world)
		ended = append(ended, array, world)
	}
	slices.Reverse(ended)
	names, steps, refusal := listNames(p.State, fsm.AllRights(), &musterv1.ListJobsRequest{EndedWithinNs: math.MaxInt64}, p.Seal().WallMs)
	require.Nil(t, refusal)
	require.Equal(t, slices.Concat(arrays, worlds, ended), names)
	require.Less(t, len(names)/steps, 500, "Apply waits for a whole step")
}

func TestListJobs_CallersWithoutAnIdentityShareTheirJobs(t *testing.T) {
	t.Parallel()
	p := poolWithHistory(t, 3, fiftyOwners)
	p.Create("", "ann", oneRank("owned"))
	p.Create("", "", oneRank("shared"))
	rights, _ := p.State.RightsOf(nil)
	names, _, _ := listNames(p.State, rights, &musterv1.ListJobsRequest{Mine: true, EndedWithinNs: math.MaxInt64}, 0)
	require.Equal(t, []string{"shared"}, names)
}

// BenchmarkJobHistory measures a snapshot and its pause, the memory of the records, a step of a
// listing, and the life of a world that leaves a record.
func BenchmarkJobHistory(b *testing.B) {
	heap := func() float64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		return float64(m.HeapAlloc)
	}
	for _, n := range []int{20_000, fsm.MaxHistory} {
		before := heap()
		p := poolWithHistory(b, n, fiftyOwners)
		memory := heap() - before
		b.Run(fmt.Sprint("snapshot/", n), func(b *testing.B) {
			var pause time.Duration
			var size int64
			for b.Loop() {
				began := time.Now()
				frozen, err := p.State.Freeze()
				pause += time.Since(began)
				require.NoError(b, err)
				size, err = frozen.WriteTo(io.Discard)
				require.NoError(b, err)
			}
			b.ReportMetric(float64(pause)/float64(b.N), "pause-ns")
			b.ReportMetric(float64(size)/1e6, "file-MB")
			b.ReportMetric(memory/1e6, "heap-MB")
		})
		b.Run(fmt.Sprint("step/", n), func(b *testing.B) {
			for b.Loop() {
				l, _ := fsm.NewJobList(&musterv1.ListJobsRequest{EndedWithinNs: math.MaxInt64}, 0)
				p.State.ListJobs(fsm.AllRights(), l)
			}
		})
		b.Run(fmt.Sprint("apply/", n), func(b *testing.B) {
			for b.Loop() {
				name := fmt.Sprint("w-", len(p.Log))
				p.ClockNs += int64(time.Second)
				p.Create("", "", oneRank(name))
				p.Stop(name)
			}
		})
	}
}
