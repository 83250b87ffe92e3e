package hardware

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
)

func TestSurplusVariables(t *testing.T) {
	defer func(files string) { deviceFiles = files }(deviceFiles)
	deviceFiles = filepath.Join(t.TempDir(), "nvidia0")
	with, without := &musterv1.SpawnOrder{Devices: []string{"0"}}, &musterv1.SpawnOrder{OnlyDevices: true}
	require.Empty(t, FindSurplusVariables(false).Of(with))
	require.Equal(t, []string{hipVariable}, FindSurplusVariables(true).Of(with))

	require.NoError(t, os.WriteFile(deviceFiles, nil, 0o600))
	require.Equal(t, []string{hipVariable, rocrVariable}, FindSurplusVariables(false).Of(with))
	require.Empty(t, FindSurplusVariables(true).Of(without))
}
