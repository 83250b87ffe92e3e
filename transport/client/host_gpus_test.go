package client

import (
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// floodGPU reports one Xid 10,000 times within a second, then another one, and then an exit.
func floodGPU(t *testing.T) (reports int32, heard []string) {
	var count atomic.Int32
	line := &timeline{}
	r := newRecorder(line)
	serve := func(s *fakeSession) error {
		return s.serve(100, 2, func(m *musterv1.SessionRequest) error {
			record(line, m)
			for _, n := range m.GetGpus().GetNews() {
				count.Add(1)
				line.add("xid %d", n.Xid)
			}
			if m.GetHello() != nil {
				return s.order(spawn(700, 1, 7))
			}
			return nil
		})
	}
	hosted(t, r, []func(*fakeSession) error{serve}, func() {
		r.mu.Lock()
		m := r.ranks[700].host.member
		r.mu.Unlock()
		for range 10_000 {
			m.ReportGPU(&musterv1.GPUNews{Kind: musterv1.GPUNews_KIND_SWITCH, Xid: 1})
			time.Sleep(100 * time.Microsecond)
		}
		m.ReportGPU(&musterv1.GPUNews{Kind: musterv1.GPUNews_KIND_SWITCH, Xid: 2})
		r.exit(700, 1)
	})
	return count.Load(), line.all()
}

func TestReportGPU_AFloodCostsFewReports(t *testing.T) {
	reports, heard := floodGPU(t)
	require.LessOrEqual(t, reports, int32(3*gpuBurst))
	require.Contains(t, heard, "xid 2")
	require.Less(t, slices.Index(heard, "xid 2"), slices.Index(heard, "exited 700: 1 0"))
}

func TestGPULane_AMemoryReplacesCommittedNews(t *testing.T) {
	l := &gpuLane{committed: 2, news: map[gpuTopic]gpuNews{
		{device: "0", xid: 48}: {GPUNews: &musterv1.GPUNews{Seq: 1}},
		{device: "1", xid: 48}: {GPUNews: &musterv1.GPUNews{Seq: 2}},
		{device: "0", xid: 79}: {GPUNews: &musterv1.GPUNews{Seq: 3}},
	}}
	l.dropRememberedNews([]*musterv1.GPU{{Device: "0", Memory: &musterv1.GPUMemory{Faults: 1}}, {Device: "1"}})
	require.Len(t, l.news, 2)
	require.NotContains(t, l.news, gpuTopic{device: "0", xid: 48})
}

// The cluster holds back the ranks of a host until it has a report.
func TestSetGPUs_AnEmptyInventoryIsSentAfterEachJoin(t *testing.T) {
	m := &Member{host: &hosting{}}
	m.SetGPUs("boot", nil)
	l := &m.host.gpus
	for _, host := range []*musterv1.ProcRef{{Incarnation: 1}, {Incarnation: 2}} {
		var pace gpuPace
		require.NotNil(t, l.next(&pace, host, time.Now(), false))
		l.commit(pace.sent)
		m.SetGPUs("boot", nil)
		require.Nil(t, l.next(&pace, host, time.Now(), false))
	}
}

func TestSetGPUs_KeepsEachField(t *testing.T) {
	gpu := &musterv1.GPU{
		Device: "0", Uuid: "u", PciAddress: "p", Model: "m", Outsider: "o", Avoided: true, Split: true,
		Driver: musterv1.GPU_DRIVER_FABRIC_NOT_READY, Memory: &musterv1.GPUMemory{Faults: 1},
		Locality: &musterv1.GPULocality{Socket: new(uint32(1)), NumaNode: new(uint32(2)), PciePath: "0000/15"},
	}
	m := &Member{host: &hosting{}, cfg: MemberConfig{Offer: &musterv1.HostSpec{Devices: []string{"0"}}}}
	m.SetGPUs("boot", []*musterv1.GPU{gpu})
	report := m.host.gpus.next(&gpuPace{}, nil, time.Now(), false)
	require.True(t, proto.Equal(gpu, report.Gpus[0]), "%v", report)
}
