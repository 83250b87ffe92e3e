package fsmtest

import (
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// WithHistory returns the file of a state that has no history, with n typical records added. The
// i-th is named past-i. They have ended ten seconds apart, the last one at a wall clock.
func WithHistory(s *fsm.State, n int, nowMs int64, ownerOf func(i int) string) []byte {
	file, err := Encode(s)
	if err != nil {
		panic(err)
	}
	records, _, _ := Records(file)
	first := &musterv1.Record{}
	if err := proto.Unmarshal(records[0], first); err != nil {
		panic(err)
	}
	core, records := first.GetCore(), slices.Grow(records, n)
	for i := range n {
		core.Number++
		core.Generation++
		ageMs := int64(n-1-i) * 10_000
		summary := &musterv1.JobSummary{
			Job: fmt.Sprint("past-", i), Generation: core.Generation, Kind: musterv1.JobSummary_KIND_WORLD, Owner: ownerOf(i),
			Labels:  []*musterv1.Label{{Key: "project", Value: "segmentation"}},
			Command: "python train.py --config configs/large.yaml --lr 0.0003 --output /shared/runs/large", Hosts: "gpu[03-04]",
			Status: musterv1.Status_STATUS_FAILED, Reason: "rank 3 on gpu04 exited with code 1: loss is NaN", ExitCode: 1, OnlyHistory: true,
			SubmittedUnixMs: nowMs - ageMs - 700_000, StartedUnixMs: nowMs - ageMs - 600_000, EndedUnixMs: nowMs - ageMs,
			Ranks: 16, Gpus: 16, RanNs: 600e9, TimeLimitNs: 3600e9, GpuSeconds: 9600, PeakMemoryBytes: 12 << 30,
		}
		past := &musterv1.PastJob{Ended: core.Number, EndedNs: core.ClockNs - ageMs*1e6, Summary: encode(summary)}
		records = append(records, encode(&musterv1.Record{Body: &musterv1.Record_PastJob{PastJob: past}}))
	}
	records[0] = encode(first)
	return File(records)
}
