package fsm_test

import (
	"bytes"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/fsm"
	"muster/fsm/fsmtest"
	musterv1 "muster/proto/muster/v1"
)

func TestBatchRecord_BoundsEachTextAndOutlastsASave(t *testing.T) {
	t.Parallel()
	for size, kept := range map[int]int{128: 128, 129: 0} {
		p, text := poolWithHistory(t, 0, nil), strings.Repeat("x", size)
		labels := []*musterv1.Label{{Key: ".title", Value: text + text}}
		for key := range strings.FieldsSeq(".x-partition .x-user .y-account .z-comment .z-qos") {
			labels = append(labels, &musterv1.Label{Key: key, Value: text})
		}
		p.Do(commandOf(nil, &musterv1.UpsertWorldRequest{Meta: p.Meta(), Spec: oneRank("w"), Labels: labels}))
		p.Stop("w")
		file, err := fsmtest.Encode(p.State)
		require.NoError(t, err)
		loaded, err := fsm.Decode(bytes.NewReader(file))
		require.NoError(t, err)

		b := summaryOf(loaded, "w").GetBatch()
		require.Len(t, *b.Name, 2*kept)
		for _, text := range []*string{b.Partition, b.User, b.Account, b.Comment, b.Qos} {
			require.Len(t, *text, kept)
		}
	}
}
