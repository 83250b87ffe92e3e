package diagnose

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// stallOf has two ranks on each host. A rank is "gone", "silent", "peer", or its groups, such as
// "01:7" or "0123:8:all_reduce:F4". A group is named by its members, and an operation is pending.
func stallOf(ranks ...string) Stall {
	s := Stall{For: time.Minute}
	for i, text := range ranks {
		p := &musterv1.Participant{Rank: uint32(i), AwaitsPeer: strings.HasSuffix(text, "peer")}
		for word := range strings.FieldsSeq(text) {
			parts := append(strings.Split(word, ":"), "", "", "")
			g := &musterv1.Participant_Group{Name: parts[0]}
			if _, err := fmt.Sscan(parts[1], &g.Entered); err != nil {
				continue
			}
			if parts[2] != "" {
				var members []uint32
				for _, digit := range g.Name {
					members = append(members, uint32(digit-'0'))
				}
				g.Members = id.AppendRuns(nil, members)
				g.Pending = &musterv1.Collective{Number: g.Entered, Operation: parts[2], Inputs: parts[3]}
			}
			p.Groups = append(p.Groups, g)
		}
		if text == "silent" {
			p.Silence = "was stopped"
		}
		if text != "gone" {
			s.Processes = append(s.Processes, &Process{p, uint32(i), fmt.Sprint("h", i/2)})
		}
	}
	return s
}

func TestVerdict(t *testing.T) {
	const in, before, none = "0123:1200:all_reduce:F4", "0123:1199", -1
	for _, c := range []struct {
		ranks []string
		blame int
		text  string
	}{
		{[]string{in, in, before, in}, 2, "MISSING rank 2 on h1 never entered all_reduce 1,200, in which the other 3 ranks waited for 1m"},
		{[]string{in, in, "", before}, 2, "MISSING ranks 2-3 on h1 never entered"},
		{[]string{in, before, before, in}, none, "MISSING ranks 1-2 never entered"},
		{[]string{in, in, "23:5:barrier", "23:4"}, 3, "MISSING rank 3 on h1 never entered"},
		{[]string{"01:2:barrier", "12:2:barrier", "23:2:barrier", ""}, 3, "MISSING rank 3 on h1 never entered"},
		{[]string{in, "peer", before, in}, 2, "MISSING rank 2 on h1 never entered"},
		{[]string{in, "peer", in, in}, 1, "MISSING rank 1 on h0 never entered"},
		{[]string{in, "silent", in, in}, 1, "MISSING rank 1 on h0 never entered or never finished"},
		{[]string{in, before, in, "silent"}, none, "MISSING ranks 1, 3 never entered or never finished"},
		{[]string{in, "silent", "silent", before}, 3, "MISSING rank 3 on h1 never entered all"},
		{[]string{in, in, in, "0123:1200:all_reduce:F5"}, 3, "MISMATCH rank 3 on h1 entered all_reduce 1,200 with F5, but ranks 0-2"},
		{[]string{"01:1:barrier", "01:1:broadcast"}, none, "MISMATCH rank 1 on h0 entered broadcast 1, but rank 0 on h0 entered barrier 1"},
		{[]string{in, in, in, "23:5:barrier"}, 3, "MISMATCH rank 3 on h1 entered barrier 5 in group 23, but ranks 0-2"},
		{[]string{in, in, in, in}, none, "INCOMPLETE all ranks of its group entered all_reduce 1,200"},
		{[]string{"01:1:all_to_all:F1", "01:1:all_to_all:F2"}, none, "INCOMPLETE"},
		{[]string{"01:8:barrier", "01:7:barrier"}, none, "INCOMPLETE all ranks of its group entered barrier 7, yet rank 1 on h0"},
		{[]string{in, in, "23:5:barrier", "23:5:barrier"}, none, "INCOMPLETE all ranks of its group entered barrier 5"},
		{[]string{in, in, "gone", in}, none, "not known: rank 2 may have ended or be unwatched"},
		{[]string{"012:1:all_reduce:F[]", "012:1:all_reduce:F[1]", ""}, 2, "MISSING rank 2"},
		{[]string{"012:1:all_reduce:F[4,8]", "012:1:all_reduce:F[32]", ""}, 2, "MISSING rank 2"},
		{[]string{"01:1:all_reduce:F[4,8]", "01:1:all_reduce:F[4,9]"}, none, "MISMATCH"},
		{[]string{"01:2:barrier", "peer", ""}, none, "not known: barrier 2 may be held up by a send or a receive"},
		{[]string{"01:2:barrier peer", "01:2:barrier peer", ""}, none, "not known: barrier 2 may be held up"},
		{[]string{"01:2:barrier peer", "01:2:barrier peer"}, none, "INCOMPLETE"},
		{[]string{in, "01:6:gather peer", in, in}, 1, "MISSING rank 1 on h0 never entered all_reduce"},
		{[]string{before, before}, none, "not known: no rank is seen to wait"},
	} {
		v := stallOf(c.ranks...).Verdict()
		assert.Contains(t, fmt.Sprint(v.Kind, " ", v.Text), c.text, c.ranks)
		assert.Equal(t, c.blame == none, v.Rank == nil, c.ranks)
		assert.EqualValues(t, max(c.blame, 0), v.GetRank(), c.ranks)
	}
	require.Empty(t, stallOf("gone").Verdict().Text)
}

func TestVerdict_WithoutACulpritBeginsWithTheRarestLine(t *testing.T) {
	s := stallOf("peer", "", "", "")
	for i, line := range []string{"a:1", "a:2", "a:2", "a:3"} {
		s.Processes[i].Line, s.Processes[i].Function = line, "f"
	}
	require.Equal(t, "; rank 3 was in a:3, f; rank 1 was in a:2, f", s.Verdict().Code)
}

func TestVerdict_NoneIfAnEarlyStallIsOver(t *testing.T) {
	s := stallOf("01:5", "01:5")
	s.IsEarly = true
	require.Empty(t, s.Verdict().Text)
}

func TestVerdict_KeepsTrainingsApart(t *testing.T) {
	s := stallOf("01:5", "01:5", "01:4", "01:5:barrier")
	for i, p := range s.Processes[2:] {
		p.Rank, p.Port, p.WorldRank = uint32(i), 7, 9
	}
	s.Reported = 9
	require.Contains(t, s.Verdict().Text, "rank 0 on h1 never entered")
	require.EqualValues(t, 9, s.Verdict().GetRank())
	s.Processes[0].Port = 7
	require.Contains(t, s.Verdict().Text, "contradict each other")
}

func TestVerdict_HidesPrivateSizes(t *testing.T) {
	s := stallOf("01:1:all_reduce:F4", "01:1:all_reduce:F5")
	s.IsPrivate = true
	require.NotContains(t, s.Verdict().Text, "F4")
}

func TestVerdict_OfAnyAnswersIsShort(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	words := strings.Fields("gone silent peer 01:0:a 01:1:b 012:1 012:2:a 23:1:a 9:1:a :3:a")
	for range 5000 {
		ranks := make([]string, 4)
		for i := range ranks {
			for range random.IntN(3) {
				ranks[i] = strings.TrimSpace(ranks[i] + " " + words[random.IntN(len(words))])
			}
		}
		s := stallOf(ranks...)
		for _, p := range s.Processes {
			if random.IntN(10) == 0 {
				p.Rank = random.Uint32() >> random.IntN(32)
			}
		}
		require.Less(t, len(s.Verdict().Text), 300)
	}
}

// sampleOf waits for some percent of 400 ms, and for 90 % in so many of 20 steps.
func sampleOf(rank uint32, percent byte, long int) Sample {
	percents := append(bytes.Repeat([]byte{percent}, 20-long), bytes.Repeat([]byte{90}, long)...)
	return Sample{&musterv1.Waits{Rank: rank, Percents: percents, StepUs: 400_000}, rank / 2}
}

func TestSlowest(t *testing.T) {
	slow := Slowest([]Sample{sampleOf(0, 30, 0), sampleOf(1, 30, 0), sampleOf(2, 6, 0), sampleOf(3, 5, 1)})
	require.Equal(t, "1 3 95 100000000", fmt.Sprint(slow.Rank, slow.TorchRank, slow.LastPercent, slow.CostNs))

	require.Nil(t, Slowest([]Sample{sampleOf(0, 5, 0)}))
	require.Nil(t, Slowest([]Sample{sampleOf(0, 5, 0), sampleOf(1, 12, 0)}), "too little")
	require.Nil(t, Slowest([]Sample{sampleOf(0, 5, 0), sampleOf(1, 5, 6)}), "now and then")
	require.Nil(t, Slowest([]Sample{sampleOf(0, 5, 8), sampleOf(1, 5, 12)}), "in turns")
	stranger := sampleOf(1, 50, 0)
	stranger.Peers = 1
	require.Nil(t, Slowest([]Sample{sampleOf(0, 5, 0), stranger}))
}
