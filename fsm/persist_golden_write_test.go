package fsm_test

import (
	"archive/zip"
	"bytes"
	"encoding/base64"
	"fmt"
	"os"
	"path/filepath"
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
	writeGolden(t, archive, "growth_on_closed_host", playGPUs(t, growthOnClosedHost).Log)
	writeGolden(t, archive, "upgrade_with_flags", leaveVersion1(fsm.MachineVersion).Log)
	writeGolden(t, archive, "paused_without_spec", pausedWithoutSpec(t))
	require.NoError(t, archive.Close())
	require.NoError(t, os.WriteFile(path, packed.Bytes(), 0o644))
}

func writeGolden(t *testing.T, archive *zip.Writer, name string, log []fsmtest.Logged) {
	add := func(suffix, content string) {
		w, err := archive.Create(name + suffix)
		require.NoError(t, err)
		_, err = w.Write([]byte(content))
		require.NoError(t, err)
	}
	var entries strings.Builder
	for _, l := range log {
		fmt.Fprintf(&entries, "%d %d %s\n", l.Index, l.Term, base64.StdEncoding.EncodeToString(l.Entry))
	}
	s, trace := replay(t, log)
	file, err := fsmtest.Encode(s)
	require.NoError(t, err)
	add(".log", entries.String())
	add(".trace", trace)
	add(".state", string(file))
	add(".digest", digestLine(s))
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

// pausedWithoutSpec returns the log of a cluster that restores an edited file. In that file, a
// world that awaits its creation has a pause, and the log ends after that pause.
func pausedWithoutSpec(t *testing.T) []fsmtest.Logged {
	s := &script{Machine: fsmtest.NewMachine(), present: map[string]*musterv1.ProcRef{}, saved: map[string]*file{}}
	for _, line := range []string{"term", "join w/0", "save edited"} {
		_, err := s.line(line)
		require.NoError(t, err, line)
	}
	edited := s.saved["edited"]
	for i, encoded := range edited.records {
		record := &musterv1.Record{}
		require.NoError(t, proto.Unmarshal(encoded, record))
		if world := record.GetWorld(); world != nil {
			world.PausedUntilNs = int64(time.Second)
			edited.records[i] = marshal(record)
		}
	}
	edited.records, edited.header, edited.trailer = fsmtest.Records(fsmtest.File(edited.records))
	_, err := s.restore("edited")
	require.NoError(t, err)
	s.ClockNs += int64(2 * time.Second)
	s.Apply(commandOf(nil, &musterv1.Due{Restarts: []uint64{s.State.Generation("w")}}))
	return s.Log
}
