package agent

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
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
