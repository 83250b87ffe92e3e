package agent

import (
	"testing"

	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
)

func TestOutputFiles_OnlyThatOfTheStandardErrorAgreesOnAnEnding(t *testing.T) {
	a := &Agent{cfg: Config{State: openStateDir(t)}}
	order := &musterv1.SpawnOrder{Proc: &musterv1.ProcRef{Rank: 1}, LogFile: "out", SharesLogFile: true}
	log, stderr := a.outputFilesOf(order)
	require.Nil(t, stderr)
	require.NotNil(t, log.Sharing)

	order.ErrorFile, order.SharesErrorFile = "err", true
	log, stderr = a.outputFilesOf(order)
	require.Equal(t, []string{"[1] ", "[1] "}, []string{log.Tag, stderr.Tag})
	require.Nil(t, log.Sharing)
	require.NotNil(t, stderr.Sharing)

	a.cfg.Exec = &musterv1.Exec{}
	_, stderr = a.outputFilesOf(order)
	require.Nil(t, stderr, "an agent with its own program")
}
