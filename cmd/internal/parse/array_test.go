package parse

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestArray(t *testing.T) {
	for text, want := range map[string]string{
		"0-9999%64": "0-9999:1 %64", "1,3,5-9:2": "1-9:2 %0", "0-15:4": "0-12:4 %0", "7": "7-7:1 %0", "[0-9%4]": "0-9:1 %4", "[0-9]%4": "0-9:1 %4",
		" 9, 1..3 , 2 % 2": "1-3:1 9-9:1 %2", "0-8:2,1-9:2": "0-9:1 %0", "008-010": "8-10:1 %0", "0-999999%0": "0-999999:1 %0",
		"4294967290-4294967295:5": "4294967290-4294967290:1 4294967295-4294967295:1 %0",
	} {
		array, err := Array(text)
		require.NoError(t, err, text)
		got := ""
		for _, r := range array.GetRanges() {
			got += fmt.Sprintf("%d-%d:%d ", r.First, r.Last, r.Step)
		}
		require.Equal(t, want, fmt.Sprintf("%s%%%d", got, array.GetAtOnce()), text)
	}
	for want, texts := range map[string][]string{
		"give indexes":            {"", "%4", "9-1", "-1", "1-", "a", "1-9:0", "1-9:", "1:9", "1-9:2:3", "4294967296", "1.5"},
		"after the %":             {"0-9%", "0-9%x", "0-9%-1", "0-9%2%3", "0-9%1000001"},
		"more than 1000000 tasks": {"0-1000000", "0-4294967295", "0-599999,600000-1199999"},
		"thousands separator":     {"1-10,000"},
	} {
		for _, text := range texts {
			_, err := Array(text)
			require.ErrorContains(t, err, want, text)
		}
	}
}

func TestArray_HasExactlyItsIndexes(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for range 300 {
		want, got := map[uint32]bool{}, map[uint32]bool{}
		var items []string
		for range 1 + random.IntN(4) {
			first, step := random.Uint32N(40), 1+random.Uint32N(5)
			last := first + random.Uint32N(20)
			items = append(items, fmt.Sprintf("%d-%d:%d", first, last, step))
			for i := first; i <= last; i += step {
				want[i] = true
			}
		}
		array, err := Array(strings.Join(items, ","))
		require.NoError(t, err)
		for k, r := range array.GetRanges() {
			require.True(t, k == 0 || r.First > array.Ranges[k-1].Last, items)
			for i := r.First; i <= r.Last; i += r.Step {
				got[i] = true
			}
		}
		require.Equal(t, want, got, items)
	}
}
