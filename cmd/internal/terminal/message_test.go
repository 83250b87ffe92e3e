package terminal

import (
	"bytes"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestMessage_BeginsALine(t *testing.T) {
	var both bytes.Buffer
	o := NewOutput(OutputConfig{Stdout: &both, Stderr: &both, Ranks: 1, Tag: true})
	rank := o.console.Stdout(0)
	_, _ = rank.Write([]byte("50%"))
	o.Message("muster: restarting")
	_, _ = rank.Write([]byte("done\n"))
	require.Equal(t, "[0] 50%\nmuster: restarting\n[0] done\n", both.String())
}
