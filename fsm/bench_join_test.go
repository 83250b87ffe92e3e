package fsm_test

import (
	"testing"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// BenchmarkJoin applies entries of 32 joins.
func BenchmarkJoin(b *testing.B) {
	s := crowded(b, 1)
	e := &musterv1.Entry{Format: fsm.EntryFormat, RaftTerm: 1, Epoch: s.Epoch()}
	for range 32 {
		e.Commands = append(e.Commands, commandOf(root, &musterv1.JoinRequest{World: "w", Key: "k", Machine: "m", Address: "tcp:m:1", Nonce: nonce("n"), Issued: s.Number()}))
	}
	b.ReportAllocs()
	rank := uint32(0)
	for b.Loop() {
		for _, c := range e.Commands {
			rank++
			c.GetJoin().Rank = rank
		}
		if a, err := s.Apply(3, 1, e); err != nil || a.Outcomes[0].GetJoin() == nil {
			b.Fatal(a, err)
		}
	}
	b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(rank), "ns/join")
}
