package keeper

import (
	"bufio"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestReadNews_SkipsTheRestOfALine(t *testing.T) {
	var rounds []uint32
	var status Status
	p := Program{onPMI: func(news PMINews) { rounds = append(rounds, news.Round) }}
	const lines = `"Round":1}}` + "\n" + `{"PMI":{"Round":2}}` + "\n" + `{"Ended":true}` + "\n"
	require.NoError(t, p.readNews(bufio.NewReader(strings.NewReader(lines)), &status))
	require.True(t, status.Ended)
	require.Equal(t, []uint32{2}, rounds)
}
