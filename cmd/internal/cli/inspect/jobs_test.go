package inspect

import (
	"testing"

	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
)

func TestAsScreen_KeepsTheHeaderInSight(t *testing.T) {
	const table = "JOB\na\nb\nc\n"
	require.Equal(t, table+"\n", asScreen(table, nil))
	require.Contains(t, asScreen(table, &musterv1.WindowSize{Rows: 5}), table)
	require.Contains(t, asScreen(table, &musterv1.WindowSize{Rows: 4}), "JOB\na\nand 2 more\n")
}
