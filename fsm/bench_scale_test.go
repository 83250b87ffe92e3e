package fsm_test

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"io"
	"runtime"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/fsm"
	"muster/fsm/fsmtest"
	musterv1 "muster/proto/muster/v1"
)

const (
	manyProcs    = 1_000_000
	manyWorlds   = 100
	manyMachines = 1_000
	joinsAtOnce  = 1_000
)

// joinMany adds members to m in worlds of equal size, each by a join with its own nonce.
func joinMany(m *fsmtest.Machine, procs int) {
	m.Start(nil)
	perWorld := procs / manyWorlds
	var commands []*musterv1.Command
	for i := range procs {
		nonce := binary.LittleEndian.AppendUint64(make([]byte, 8, 16), uint64(i))
		commands = append(commands, &musterv1.Command{Body: &musterv1.Command_Join{Join: &musterv1.JoinRequest{
			World: fmt.Sprintf("world-%02d", i/perWorld), Rank: uint32(i % perWorld), Key: fmt.Sprintf("key-%d", i),
			Machine: fmt.Sprintf("machine-%04d.example.org", i/(procs/manyMachines)), Nonce: nonce, Issued: m.State.Number(),
		}}})
		if len(commands) == joinsAtOnce {
			m.ClockNs++
			m.Apply(commands...)
			commands, m.Log = commands[:0], nil
		}
	}
}

// hostMany adds hosts to m, and worlds whose ranks run on all of them.
func hostMany(b *testing.B, m *fsmtest.Machine, hosts int) {
	const slots, hostsPerWorld = 64, 64
	m.Start(nil)
	for from := 0; from < hosts; from += hostsPerWorld {
		var agents []*musterv1.ProcRef
		for i := from; i < min(from+hostsPerWorld, hosts); i++ {
			agents = append(agents, m.Apply(hostJoin(fmt.Sprintf("host-%05d", i), slots))[0].GetJoin().GetProc())
		}
		c := upsertGang(uint32(len(agents)*slots), slots)
		c.GetUpsertWorld().Spec.World, c.GetUpsertWorld().Meta.Id = fmt.Sprint("world-", from), fmt.Appendf(nil, "%16d", from)
		if out := m.Apply(c)[0]; out.GetUpsertWorld() == nil {
			b.Fatal(out)
		}
		for _, host := range agents {
			var answers []*musterv1.Answer
			orders := m.State.Orders(host)
			for _, o := range orders {
				answers = append(answers, &musterv1.Answer{Body: &musterv1.Answer_Started{Started: &musterv1.Started{Proc: o.GetSpawn().Proc, Order: o.Id}}})
			}
			m.Apply(m.Answers(&musterv1.Answer{Body: &musterv1.Answer_Confirm{Confirm: confirmed(orders[len(orders)-1])}}), m.Answers(answers...))
			m.Log = nil
			clear(m.Passes)
			clear(m.Spawns)
		}
	}
}

// BenchmarkMillionHosted measures the heap per rank of a million ranks on 15,625 hosts.
func BenchmarkMillionHosted(b *testing.B) {
	for b.Loop() {
		m := fsmtest.NewMachine()
		b.ReportMetric(float64(heapOf(func() { hostMany(b, m, manyProcs/64) }))/manyProcs, "B/rank")
		if now := m.State.Status(); now.Procs != manyProcs || now.Unhealthy > 0 {
			b.Fatal(now)
		}
		runtime.KeepAlive(m)
	}
}

// heapOf returns how much build adds to the live heap, in bytes.
func heapOf(build func()) uint64 {
	var before, after runtime.MemStats
	live := func(m *runtime.MemStats) {
		runtime.GC()
		runtime.GC() // frees pools
		runtime.ReadMemStats(m)
	}
	live(&before)
	build()
	live(&after)
	return after.HeapAlloc - before.HeapAlloc
}

// longestOfRestore restores a file and returns the time of the slowest entry.
func longestOfRestore(b *testing.B, m *fsmtest.Machine, file []byte) (longest time.Duration) {
	records, header, trailer := fsmtest.Records(file)
	apply := func(c *musterv1.Command) {
		began := time.Now()
		out := m.Apply(c)
		longest = max(longest, time.Since(began))
		m.Log = nil
		if out[0].GetRefusal() != nil {
			b.Fatal(out[0])
		}
	}
	apply(&musterv1.Command{Body: &musterv1.Command_RestoreBegin{RestoreBegin: &musterv1.RestoreBegin{
		Meta: &musterv1.RequestMeta{Id: make([]byte, 16), Issued: m.State.Number()}, RestoreId: []byte("r"), Header: header,
	}}})
	seq := uint64(0)
	chunk := func(records [][]byte) {
		seq++
		apply(&musterv1.Command{Body: &musterv1.Command_RestoreChunk{RestoreChunk: &musterv1.RestoreChunk{
			RestoreId: []byte("r"), Seq: seq, Packed: fsmtest.Pack(records),
		}}})
	}
	for some := range slices.Chunk(records, 1900) { // 256 KiB
		chunk(some)
	}
	for range fsm.RestoreSteps(trailer.GetCount()) {
		chunk(nil)
	}
	apply(&musterv1.Command{Body: &musterv1.Command_RestoreCommit{RestoreCommit: &musterv1.RestoreCommit{RestoreId: []byte("r"), Trailer: trailer}}})
	return longest
}

// Garbage from a save would start a collection, which delays the leader's writes.
func TestWriteTo_AllocatesNothingPerMember(t *testing.T) {
	const procs = 20_000
	m := fsmtest.NewMachine()
	joinMany(m, procs)
	frozen, err := m.State.Freeze()
	require.NoError(t, err)
	allocations := testing.AllocsPerRun(1, func() { _, err = frozen.WriteTo(io.Discard) })
	require.NoError(t, err)
	require.Less(t, allocations, float64(procs/10))
}

// BenchmarkMillion measures a state of a million procs: the time of a join, the heap per proc after
// the joins and after loading a snapshot, the time to freeze, write and read a snapshot, and the
// slowest entry of a restore.
func BenchmarkMillion(b *testing.B) {
	for b.Loop() {
		m := fsmtest.NewMachine()
		began := time.Now()
		heap := heapOf(func() { joinMany(m, manyProcs) })
		b.ReportMetric(float64(time.Since(began).Nanoseconds())/manyProcs, "ns/join")
		b.ReportMetric(float64(heap)/manyProcs, "B/proc")

		began = time.Now()
		frozen, err := m.State.Freeze()
		if err != nil {
			b.Fatal(err)
		}
		b.ReportMetric(float64(time.Since(began).Microseconds())/1000, "ms-frozen")
		var file bytes.Buffer
		began = time.Now()
		if _, err := frozen.WriteTo(&file); err != nil {
			b.Fatal(err)
		}
		b.ReportMetric(time.Since(began).Seconds(), "s-written")
		b.ReportMetric(float64(file.Len())/manyProcs, "B/proc-in-file")

		var loaded *fsm.State
		began = time.Now()
		heap = heapOf(func() {
			if loaded, err = fsm.Decode(bytes.NewReader(file.Bytes())); err != nil {
				b.Fatal(err)
			}
		})
		b.ReportMetric(time.Since(began).Seconds(), "s-read")
		b.ReportMetric(float64(heap)/manyProcs, "B/proc-read")
		runtime.KeepAlive(loaded)
		b.ReportMetric(longestOfRestore(b, m, file.Bytes()).Seconds()*1000, "ms-longest-of-restore")
		runtime.KeepAlive(m) // freeing it earlier would distort the heap
		runtime.KeepAlive(&file)
	}
}
