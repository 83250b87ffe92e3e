package hardware

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestDevices_AreReadAsByCUDA(t *testing.T) {
	for _, c := range []struct {
		listed, want string
		warns        bool
	}{
		{"", "", false},
		{"3, 0,10,", "3,0,10", false},
		{"0,2,-1,1", "0,2", false},
		{"GPU-8932f937,MIG-GPU-8932f937/1/0", "GPU-8932f937,MIG-GPU-8932f937/1/0", false},
		{"none", "", true},
		{"NoDevFiles", "", true},
		{"4,3,two,1", "4,3", true},
		{"0,,1", "0", true},
		{"0-3", "0", true},
		{"1 2", "1", true},
		{"+1,02", "1,2", true},
		{"0,1,0", "", true},
		{"GPU-1,GPU-1", "", true},
		{"0,GPU-\xff", "0", true},
		{"GPU-" + strings.Repeat("a", 300), "", true},
	} {
		t.Setenv(cudaVariable, c.listed)
		assert.Equal(t, c.want, strings.Join(Devices(), ","), c.listed)
		assert.Equal(t, c.warns, DevicesWarning() != "", c.listed)
	}
}

func TestDevices_OfAMD(t *testing.T) {
	defer func(root, files string) { amdRoot, deviceFiles = root, files }(amdRoot, deviceFiles)
	amdRoot = t.TempDir()
	deviceFiles = filepath.Join(amdRoot, "dev/nvidia[0-9]*")
	machine := fstest.MapFS{"dev/dri/renderD129": {}, "dev/dri/renderD131": {}, "dev/dri/renderD132": {}}
	// A processor, its graphics, a GPU outside the container, and two within.
	for node, simds := range []int{0, 4, 1216, 1216, 1216} {
		text := fmt.Appendf(nil, "cpu_cores_count 0\nsimd_count %d\ndrm_render_minor %d\n", simds, 128+node)
		machine[fmt.Sprintf("sys/class/kfd/kfd/topology/nodes/%d/properties", node)] = &fstest.MapFile{Data: text}
	}
	require.NoError(t, os.CopyFS(amdRoot, machine))
	under := func(env string) string {
		for _, name := range []string{cudaVariable, hipVariable, rocrVariable} {
			_, rest, set := strings.Cut(env, name+"=")
			value, _, _ := strings.Cut(rest, " ")
			if t.Setenv(name, value); !set {
				require.NoError(t, os.Unsetenv(name))
			}
		}
		return strings.Join(Devices(), ",")
	}
	for env, want := range map[string]string{
		"":                         "1,2",
		"ROCR_VISIBLE_DEVICES=2,1": "0,1",
		"ROCR_VISIBLE_DEVICES=":    "",
		"HIP_VISIBLE_DEVICES=":     "",
		"ROCR_VISIBLE_DEVICES=2,1 HIP_VISIBLE_DEVICES=1": "1",
		"HIP_VISIBLE_DEVICES=2 CUDA_VISIBLE_DEVICES=1":   "2",
		"HIP_VISIBLE_DEVICES= CUDA_VISIBLE_DEVICES=1":    "1",
	} {
		assert.Equal(t, want, under(env), env)
	}
	under("")
	for listed, want := range map[string]bool{"0,2": true, "3": false} {
		checked, err := CheckDevices(ParseDevices(listed))
		require.NoError(t, err, "it may be of another maker")
		assert.Equal(t, want, checked, listed)
	}
	require.NoError(t, os.WriteFile(filepath.Join(amdRoot, "dev/nvidia0"), nil, 0o600))
	assert.Equal(t, "0", under("HIP_VISIBLE_DEVICES=1,2"), "NVIDIA's come first")
}

func TestDevices(t *testing.T) {
	for _, c := range []struct {
		listed string
		want   []string
	}{
		{"", nil},
		{"0", []string{"0"}},
		{" 4, 5,6 ", []string{"4", "5", "6"}},
		{"GPU-1,GPU-2", []string{"GPU-1", "GPU-2"}},
		{"0,1,-1,2", []string{"0", "1"}},
		{"-1", nil},
		{",,", nil},
	} {
		require.Equal(t, c.want, ParseDevices(c.listed), c.listed)
		t.Setenv("CUDA_VISIBLE_DEVICES", c.listed)
		require.Equal(t, c.want, Devices(), "an agent offers more than it may use itself")
	}

	require.NoError(t, os.Unsetenv("CUDA_VISIBLE_DEVICES")) // t.Setenv restores it
	dir := t.TempDir()
	defer func(files string) { deviceFiles = files }(deviceFiles)
	deviceFiles = filepath.Join(dir, "nvidia[0-9]*")
	for _, name := range []string{"nvidia2", "nvidia10", "nvidiactl"} {
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), nil, 0o600))
	}
	require.Equal(t, []string{"0", "1"}, Devices())

	_, err := CheckDevices([]string{"0", "2"})
	require.EqualError(t, err, "this machine has no device 2, only 0 to 1")
	for listed, want := range map[string]bool{"": true, "1,0": true, "0,GPU-1": false} {
		checked, err := CheckDevices(ParseDevices(listed))
		require.NoError(t, err)
		require.Equal(t, want, checked, listed)
	}
	deviceFiles = filepath.Join(dir, "none")
	checked, err := CheckDevices([]string{"97"})
	require.NoError(t, err, "it may be of another maker")
	require.False(t, checked)
}
