package fsm_test

import (
	"archive/zip"
	"bytes"
	"encoding/base64"
	"fmt"
	"maps"
	"os"
	"path/filepath"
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

// goldenHistories is enough for each kind that newGenerator draws.
const goldenHistories = 10

// writeGoldens records the scripts, which reach each rule on purpose, and some histories, which mix
// the rules.
func writeGoldens(t *testing.T, path string) {
	require.NoFileExists(t, path, "goldens are never changed")
	var packed bytes.Buffer
	archive := zip.NewWriter(&packed)
	scripts, err := filepath.Glob("testdata/*.txt")
	require.NoError(t, err)
	for _, script := range scripts {
		writeGolden(t, archive, strings.TrimSuffix(filepath.Base(script), ".txt"), play(t, script).Log)
	}
	for seed := range uint64(goldenHistories) {
		g := newGenerator(seed)
		g.Extreme = seed == 7
		for range 2 * historyLength {
			g.Step()
		}
		g.Start(nil) // ends any restore
		writeGolden(t, archive, fmt.Sprint("random_", seed), g.Log)
	}
	for rules := range uint32(fsm.MachineVersion) {
		writeGolden(t, archive, fmt.Sprint("rebuilt_from_", rules+1), rebuiltFrom(t, rules+1))
	}
	writeGolden(t, archive, "growth_on_closed_host", playGPUs(t, "term, "+growthOnClosedHost).Log)
	writeGolden(t, archive, "upgrade_with_flags", leaveVersion1(fsm.MachineVersion).Log)
	writeGolden(t, archive, "paused_without_spec", timerWithoutSpec(t, "pause", func(w *musterv1.WorldRecord) { w.PausedUntilNs = 2e9 }))
	writeGolden(t, archive, "finish_without_spec", timerWithoutSpec(t, "finish", func(w *musterv1.WorldRecord) { w.CompletedSinceNs = 1 }))
	writeGolden(t, archive, "history_largest", summaryAbove(t, fsm.MaxPastBytes))
	writeGolden(t, archive, "history_largest_batch", summaryAbove(t, fsm.MaxPastBytes+fsm.MaxBatchBytes))
	writeGolden(t, archive, "table_of_expired_identities", expiredIdentities(t))
	writeGolden(t, archive, "gpus_in_groups", gpusInGroups(t))
	writeGolden(t, archive, "again_with_logins", againWithLogins(t).Log)
	writeGolden(t, archive, "execs_upgraded", execsOfVersion3(t, "upgrade"))
	writeGolden(t, archive, "execs_restored", execsOfVersion3(t, "save A", "upgrade", "restore A"))
	writeGoldensOfVersion7(t, archive)
	for _, name := range slices.Sorted(maps.Keys(gpuStories)) {
		inFileName := strings.NewReplacer(" ", "_", ",", "", "'", "").Replace(name)
		writeGolden(t, archive, "gpu_story_"+inFileName, playGPUs(t, gpuPrologue+gpuStories[name]).Log)
	}
	require.NoError(t, archive.Close())
	require.NoError(t, os.WriteFile(path, packed.Bytes(), 0o644))
}

// writeGolden records a log with the results of this tree. The next release calls it from
// testdata/recorder/record_test.go, so its signature must stay.
func writeGolden(t *testing.T, archive *zip.Writer, name string, log []fsmtest.Logged) {
	s, trace := replay(t, log)
	file, err := fsmtest.Encode(s)
	require.NoError(t, err)
	g := &golden{log: log, trace: []string{trace}, state: string(file), digest: digestLine(s)}
	g.write(t, archive, name)
}

// write adds the files of g to an archive.
func (g *golden) write(t *testing.T, archive *zip.Writer, name string) {
	add := func(suffix, content string) {
		w, err := archive.Create(name + suffix)
		require.NoError(t, err)
		_, err = w.Write([]byte(content))
		require.NoError(t, err)
	}
	add(".log", logText(g.log))
	add(".trace", strings.Join(g.trace, ""))
	add(".state", g.state)
	add(".digest", g.digest)
}

// logText returns a log in the form that fsmtest.ReadLog reads.
func logText(log []fsmtest.Logged) string {
	var entries strings.Builder
	for _, l := range log {
		fmt.Fprintf(&entries, "%d %d %s\n", l.Index, l.Term, base64.StdEncoding.EncodeToString(l.Entry))
	}
	return entries.String()
}

// rebuiltFrom returns the log of a new cluster that restores the file of another, which no script
// can do. The file has credentials with lifetimes, and an unfinished pass over the waiting worlds.
func rebuiltFrom(t *testing.T, rules uint32) []fsmtest.Logged {
	lost := newDated(rules)
	lost.validWhen(10 * time.Minute)
	created := lost.Apply(commandOf(root, &musterv1.UpsertWorldRequest{
		Meta: &musterv1.RequestMeta{Id: []byte("w")}, Spec: &musterv1.WorldSpec{World: "w", Shape: &musterv1.Shape{Dims: []uint32{1}}},
	}))
	generation := created[0].GetUpsertWorld().GetGeneration()
	require.NotZero(t, generation, "%v", created)
	saved, err := fileOf(lost.State)
	require.NoError(t, err)
	core := &musterv1.Record{}
	require.NoError(t, proto.Unmarshal(saved.records[0], core))
	core.GetCore().PlaceFrom = generation
	saved.records[0] = marshal(core)
	saved.records, saved.header, saved.trailer = fsmtest.Records(fsmtest.File(saved.records))

	s := &script{Machine: fsmtest.NewMachine(), saved: map[string]*file{"saved": saved}}
	dated{s.Machine}.begin(fsm.MachineVersion)
	_, err = s.restore("saved")
	require.NoError(t, err)
	s.ClockNs += int64(time.Minute)
	s.Apply(commandOf(nil, &musterv1.Due{PlaceFrom: generation}))
	return s.Log
}

// restoreEdited plays the lines of a script, and then restores its state with edited records.
func restoreEdited(t *testing.T, lines []string, edit func(*musterv1.Record)) *script {
	s := playLines(t, append(lines, "save edited"))
	edited := s.saved["edited"]
	for i, encoded := range edited.records {
		record := &musterv1.Record{}
		require.NoError(t, proto.Unmarshal(encoded, record))
		edit(record)
		edited.records[i] = marshal(record)
	}
	edited.records, edited.header, edited.trailer = fsmtest.Records(fsmtest.File(edited.records))
	_, err := s.restore("edited")
	require.NoError(t, err)
	return s
}

func playLines(t *testing.T, lines []string) *script {
	s := &script{Machine: fsmtest.NewMachine(), present: map[string]*musterv1.ProcRef{}, names: map[uint32]string{}, saved: map[string]*file{}}
	for _, line := range lines {
		_, err := s.line("quiet " + line)
		require.NoError(t, err, line)
	}
	return s
}

// timerWithoutSpec returns the log of a cluster that restores an edited file. In that file, a
// world that awaits its creation has a timer, and the log ends after that is due.
func timerWithoutSpec(t *testing.T, timer string, start func(*musterv1.WorldRecord)) []fsmtest.Logged {
	s := restoreEdited(t, []string{"term", "at 1s", "join w/0"}, func(record *musterv1.Record) {
		if world := record.GetWorld(); world != nil {
			start(world)
		}
	})
	s.ClockNs += int64(time.Minute)
	_, err := s.line("due " + timer + " w")
	require.NoError(t, err)
	return s.Log
}

// summaryAbove restores a record of the history that is just larger than a size.
func summaryAbove(t *testing.T, size int) []fsmtest.Logged {
	return restoreEdited(t, []string{"term", "upsert w shape=1 exec", "stop w", "delete w"}, func(record *musterv1.Record) {
		if past := record.GetPastJob(); past != nil {
			summary := &musterv1.JobSummary{}
			require.NoError(t, proto.Unmarshal(past.Summary, summary))
			for len(past.Summary) <= size {
				summary.Reason += "."
				past.Summary = marshal(summary)
			}
		}
	}).Log
}

// expiredIdentities restores as many identities as a team may have, and invites one more after they
// have expired. A log of so many invitations would be too large.
func expiredIdentities(t *testing.T) []fsmtest.Logged {
	s := playLines(t, []string{"term aaaa", "invite ann reader team=red ttl=1h lasting as=root", "save full"})
	full := s.saved["full"]
	var records [][]byte
	for _, encoded := range full.records {
		record := &musterv1.Record{}
		require.NoError(t, proto.Unmarshal(encoded, record))
		identity := record.GetAccess()
		if identity == nil {
			records = append(records, encoded)
			continue
		}
		for i := range fsm.MaxIdentities / 2 {
			identity.Name = fmt.Sprintf("u%05d", i)
			copy(identity.Credential.Hash, identity.Name)
			records = append(records, marshal(record))
		}
	}
	full.records, full.header, full.trailer = fsmtest.Records(fsmtest.File(records))
	for _, line := range []string{"restore full", "at 2h", "invite bob reader team=red lasting as=root"} {
		_, err := s.line("quiet " + line)
		require.NoError(t, err, line)
	}
	return s.Log
}

// gpusInGroups places two GPUs under one PCIe switch, although an earlier GPU is free.
func gpusInGroups(t *testing.T) []fsmtest.Logged {
	return playOnGroupedGPUs(t, "0,1,2,3", "upsert one shape=1 exec devices=1", "upsert two shape=1 exec devices=2").Log
}

// playOnGroupedGPUs plays lines after a host has reported the usualLocality of its devices.
func playOnGroupedGPUs(t *testing.T, devices string, lines ...string) *script {
	gpus := list(devices)
	s := playLines(t, []string{"term", fmt.Sprintf("join host:a slots=%d devices=%s", len(gpus), devices)})
	report := &musterv1.GPUReport{Host: s.ref("host:a")}
	for gpu, device := range gpus {
		report.Gpus = append(report.Gpus, &musterv1.GPU{Device: device, Locality: usualLocality(gpu)})
	}
	s.Apply(s.Answers(&musterv1.Answer{Body: &musterv1.Answer_Gpus{Gpus: report}}))
	for _, line := range lines {
		_, err := s.line("quiet " + line)
		require.NoError(t, err, line)
	}
	return s
}

// execsOfVersion3 lets execs displace the other events of a world, and then plays lines that move
// the state to newer rules. Afterwards, the events of a host fill the ring of the cluster, so that
// only the world's own ring keeps its events.
func execsOfVersion3(t *testing.T, move ...string) []fsmtest.Logged {
	execs := []string{
		"term version=3", "set events:100 world-events:3", "join host:a features=exec", "upsert w shape=1 exec port=7000", "obey",
		"exec w rank=0 program=one", "exec w rank=0 program=two", "exec w rank=0 program=three",
	}
	return playLines(t, slices.Concat(execs, move, slices.Repeat([]string{"cordon a", "open a"}, 51))).Log
}
