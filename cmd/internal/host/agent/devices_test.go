package agent

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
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
		t.Setenv(devicesVariable, c.listed)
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
		for _, name := range []string{devicesVariable, hipVariable, rocrVariable} {
			value, set := variables(env)[name]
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

func TestEnvironment_OnlyDevices(t *testing.T) {
	const withROCR, unset = "ROCR_VISIBLE_DEVICES=4,5,6,7 CUDA_VISIBLE_DEVICES=0,1,2,3", "unset"
	for name, c := range map[string]struct {
		agents, devices string
		only            bool
		want            []string // CUDA's, HIP's, ROCR's, the order
	}{
		"some":                 {"", "2,3", true, []string{"2,3", "2,3", unset, unset}},
		"some within a filter": {withROCR, "2,3", true, []string{"2,3", "2,3", "4,5,6,7", unset}},
		"none":                 {withROCR, "", true, []string{"", "", "", unset}},
		"its own":              {withROCR, "1", false, []string{"1", "1", "mine", "mine"}},
		"unchanged":            {withROCR, "", false, []string{"secret", "mine", "mine", "mine"}},
	} {
		order := orderOf(1, 2, 2)
		order.Devices, order.OnlyDevices = ParseDevices(c.devices), c.only
		order.Exec.Secrets = []*musterv1.SecretVariable{{Name: devicesVariable, Value: []byte("secret")}}
		names := []string{devicesVariable, hipVariable, rocrVariable, "CUDA_DEVICE_ORDER"}
		for _, name := range names {
			order.Exec.Variables = append(order.Exec.Variables, &musterv1.Label{Key: name, Value: "mine"})
		}
		env := environmentBelow(c.agents, order)
		for i, variable := range names {
			value, set := env[variable]
			if !set {
				value = unset
			}
			assert.Equal(t, c.want[i], value, "%s: %s", name, variable)
		}
	}
}
