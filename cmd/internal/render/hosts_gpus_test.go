package render

import (
	"testing"

	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
)

func TestWithGPUs_SaysWhatTheDriverSays(t *testing.T) {
	advice := &musterv1.GPUFault{Kind: musterv1.GPUNews_KIND_ADVISES_RESET}
	h := &musterv1.HostView{UsedDevices: []string{"0"}, Gpus: []*musterv1.GPUState{
		{Gpu: &musterv1.GPU{Device: "0"}, Out: advice, WhyOut: "due; reset"},
		{Gpu: &musterv1.GPU{Device: "1"}, Out: &musterv1.GPUFault{}, WhyOut: "Xid 79; reboot", ClosesHost: true},
		{Gpu: &musterv1.GPU{Device: "2"}, WhyOut: "GPU 1"},
		{Gpu: &musterv1.GPU{Device: "3", Split: true}, WhyOut: "GPU 1"},
	}}
	require.Regexp(t, "^GPU 0 is in use until its job ends, and then out of service: due; reset; GPU 1 is out: Xid 79, .*; reboot; "+
		"GPUs 2,3 are closed to new ranks: GPU 1; GPU 3 is split by MIG.*--devices", appendGPUTroubles("", h, nil))
}
