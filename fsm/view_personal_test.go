package fsm

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestMask_HidesInheritedCredentials(t *testing.T) {
	const token = "0123456789abcdefXYZ"
	mask := newMask([]byte("HF_TOKEN=" + token + "\x00KEY=short\x00MONKEY=a monkey is not a key\x00KEY_FILE=/a/path/to/some/key\x00" +
		"ssh.password=first line of a key\nsecond line of a key\n\x00"))
	require.ElementsMatch(t, Mask{token, "first line of a key", "second line of a key"}, mask)

	// A reader may choose where a piece of the output begins and ends.
	const output = "before " + token + " after"
	for from := range len(output) {
		for to := from; to <= len(output); to++ {
			piece := string(mask.Output([]byte(output[from:to])))
			for i := range len(token) - minMaskedPart + 1 {
				require.NotContains(t, piece, token[i:i+minMaskedPart])
			}
		}
	}
	require.Equal(t, "before *** after", string(mask.Output([]byte(output))))
}

func TestWithoutQuotation(t *testing.T) {
	for sentence, want := range map[string]string{
		"waits for hosts: 2 of 4 GPUs are free":                                       "waits for hosts: 2 of 4 GPUs are free",
		"task a-1 failed: rank 0 on b exited with code 3: word":                       "task a-1 failed: rank 0 on b exited with code 3: (private)",
		"rank 0 on b was ended by SIGKILL: exited with code 1: word":                  "rank 0 on b was ended by SIGKILL: (private)",
		"rank 0 on b ended: out of memory: word":                                      "rank 0 on b ended: out of memory: (private)",
		"rank 1 did not reach it, in which 3 waited (a.py:3); it was in b.py:4, word": "rank 1 did not reach it, in which 3 waited; it was in (private)",
	} {
		require.Equal(t, want, withoutQuotation(sentence))
	}
}
