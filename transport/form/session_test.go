package form

import (
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
)

func TestCheck_SessionMessages(t *testing.T) {
	rank := &musterv1.ProcRef{World: "w", Rank: 3}
	host := &musterv1.ProcRef{Role: musterv1.Role_ROLE_HOST, Incarnation: 7}
	started := func(p *musterv1.ProcRef, order uint64) *musterv1.SessionRequest {
		return &musterv1.SessionRequest{Body: &musterv1.SessionRequest_Started{Started: &musterv1.Started{Proc: p, Order: order}}}
	}
	exited := func(e *musterv1.Exit) *musterv1.SessionRequest {
		return &musterv1.SessionRequest{Body: &musterv1.SessionRequest_Exited{Exited: &musterv1.Exited{Proc: rank, Order: 9, Exit: e}}}
	}
	hello := func(m *musterv1.HelloMember, ranks ...*musterv1.HeldRank) *musterv1.SessionRequest {
		m.Proc, m.Nonce = host, make([]byte, randomID)
		return &musterv1.SessionRequest{Body: &musterv1.SessionRequest_Hello{Hello: &musterv1.Hello{Members: []*musterv1.HelloMember{m}, Ranks: ranks}}}
	}
	reports := func(r *musterv1.ProcReport) *musterv1.SessionRequest {
		return &musterv1.SessionRequest{Body: &musterv1.SessionRequest_Report{Report: &musterv1.SessionReport{Reports: []*musterv1.ProcReport{r}}}}
	}
	confirm := func(p *musterv1.MasterPort) *musterv1.SessionRequest {
		return &musterv1.SessionRequest{Body: &musterv1.SessionRequest_Confirm{Confirm: &musterv1.Confirm{Proc: host, MasterPorts: []*musterv1.MasterPort{p}}}}
	}
	worker := &musterv1.ProcRef{World: "w", Incarnation: 8}
	progress := func(of *musterv1.ProcRef, ranks ...*musterv1.RankProgress) *musterv1.SessionRequest {
		return &musterv1.SessionRequest{Body: &musterv1.SessionRequest_Progress{Progress: &musterv1.ProgressReport{Host: of, Ranks: ranks}}}
	}
	signalled := func(by *musterv1.ProcRef, orders ...uint64) *musterv1.SessionRequest {
		return &musterv1.SessionRequest{Body: &musterv1.SessionRequest_Signalled{Signalled: &musterv1.Signalled{Id: 1, Host: by, Orders: orders}}}
	}
	for _, c := range []struct {
		name  string
		m     *musterv1.SessionRequest
		wrong string
	}{
		{"failed", reports(&musterv1.ProcReport{Proc: worker, Health: musterv1.Health_HEALTH_FAILED, Cause: strings.Repeat("x", 1024)}), ""},
		{"cause", reports(&musterv1.ProcReport{Proc: worker, Health: musterv1.Health_HEALTH_FAILED, Cause: strings.Repeat("x", 1025)}), "report.reports.cause"},
		{"expired by its own word", reports(&musterv1.ProcReport{Proc: worker, Health: musterv1.Health_HEALTH_EXPIRED}), "report.reports.health"},
		{"a host failed", reports(&musterv1.ProcReport{Proc: host, Health: musterv1.Health_HEALTH_FAILED}), "report.reports.health"},
		{"a rank completed by its host's word", reports(&musterv1.ProcReport{Proc: rank, HeldOrder: 9, Health: musterv1.Health_HEALTH_COMPLETED}), "report.reports.health"},
		{"usage", usage("w", 2, 2, ""), ""},
		{"usage in no world", usage("", 1, 1, ""), "report.usage.worlds.world"},
		{"usage of no run", usage("w", 0, 0, ""), "report.usage.worlds"},
		{"usage with a short list", usage("w", 2, 1, ""), "report.usage.worlds"},
		{"usage of too many runs", usage("w", 4097, 4097, ""), "report.usage.worlds.orders"},
		{"usage with a standby", withStandbys(usage("w", 1, 1, ""), &musterv1.Standby{}), ""},
		{"usage with too few standbys", withStandbys(usage("w", 2, 2, ""), &musterv1.Standby{}), "report.usage.worlds.standbys"},
		{"usage with a long reason", withStandbys(usage("w", 1, 1, ""), &musterv1.Standby{ColdReason: strings.Repeat("x", 257)}), "report.usage.worlds.standbys"},
		{"usage with a long note", usage("w", 1, 1, strings.Repeat("x", 1025)), "report.usage.no_limits"},
		{"started", started(rank, 9), ""},
		{"started in no world", started(&musterv1.ProcRef{}, 9), "started.proc.world"},
		{"started by no order", started(rank, 0), "started.order"},
		{"a host started", started(host, 9), "started.proc.role"},
		{"signalled", signalled(host, 9), ""},
		{"signalled by a rank", signalled(rank), "signalled.host"},
		{"signalled very many", signalled(host, make([]uint64, maxHeld+1)...), "signalled.orders"},
		{"exited", exited(&musterv1.Exit{Code: 255, Signal: 64}), ""},
		{"exited without exit", exited(nil), "exited.exit: is missing"},
		{"code", exited(&musterv1.Exit{Code: 256}), "exited.exit.code"},
		{"signal", exited(&musterv1.Exit{Signal: 65}), "exited.exit.signal"},
		{"failure", exited(&musterv1.Exit{Failure: strings.Repeat("x", 1025)}), "exited.exit.failure"},
		{"last lines", exited(&musterv1.Exit{LastLines: strings.Repeat("x", 4097)}), "exited.exit.last_lines"},
		{"hello", hello(&musterv1.HelloMember{Held: []uint64{9}}, &musterv1.HeldRank{Proc: rank, Order: 9, MasterPort: 65535}), ""},
		{"much held", hello(&musterv1.HelloMember{Held: make([]uint64, maxHeld+1)}), "hello.members.held"},
		{"a world's end", hello(&musterv1.HelloMember{Worlds: []*musterv1.ReservedWorld{{World: "w"}}}), ""},
		{"a world in each slot", hello(&musterv1.HelloMember{
			Worlds: slices.Repeat([]*musterv1.ReservedWorld{{World: "w"}}, maxSlots), Held: make([]uint64, 2*maxSlots),
		}), ""},
		{"ends of many worlds", hello(&musterv1.HelloMember{Worlds: make([]*musterv1.ReservedWorld, maxHeld+1)}), "hello.members.worlds"},
		{"end of no world", hello(&musterv1.HelloMember{Worlds: []*musterv1.ReservedWorld{{}}}), "hello.members.worlds"},
		{"a host of a world", reports(&musterv1.ProcReport{Proc: &musterv1.ProcRef{World: "w", Role: musterv1.Role_ROLE_HOST, Incarnation: 7}}), "belongs to no world"},
		{"port", hello(&musterv1.HelloMember{}, &musterv1.HeldRank{Proc: rank, Order: 9, MasterPort: 65536}), "hello.ranks.master_port"},
		{"rank without order", hello(&musterv1.HelloMember{}, &musterv1.HeldRank{Proc: rank}), "hello.ranks.order"},
		{"rank with exit", hello(&musterv1.HelloMember{}, &musterv1.HeldRank{Proc: rank, Order: 9, Exit: &musterv1.Exit{Code: 256}}), "hello.ranks.exit.code"},
		{"port confirmed", confirm(&musterv1.MasterPort{World: "w", Order: 9, Port: 65535}), ""},
		{"port confirmed for no world", confirm(&musterv1.MasterPort{Order: 9, Port: 1}), "confirm.master_ports.world"},
		{"port 65536 confirmed", confirm(&musterv1.MasterPort{World: "w", Order: 9, Port: 65536}), "confirm.master_ports.port"},
		{"progress", progress(host, &musterv1.RankProgress{Proc: rank, Order: 9, Step: 7, Phase: "save", Stall: &musterv1.Stall{Stack: strings.Repeat("x", 4096)}}), ""},
		{"progress by a worker", progress(worker), "progress.host: is a worker"},
		{"progress by no incarnation", progress(&musterv1.ProcRef{Role: musterv1.Role_ROLE_HOST}), "progress.host"},
		{"progress of no order", progress(host, &musterv1.RankProgress{Proc: rank}), "progress.ranks.order"},
		{"phase", progress(host, &musterv1.RankProgress{Proc: rank, Order: 9, Phase: strings.Repeat("x", 65)}), "progress.ranks.phase"},
		{"stack", progress(host, &musterv1.RankProgress{Proc: rank, Order: 9, Stall: &musterv1.Stall{Stack: strings.Repeat("x", 4097)}}), "progress.ranks.stall.stack"},
		{"unreadable", progress(host, &musterv1.RankProgress{Proc: rank, Order: 9, Unreadable: strings.Repeat("x", 513)}),
			"progress.ranks.unreadable"},
		{"progress in the future", progress(host, &musterv1.RankProgress{Proc: rank, Order: 9, AgeNs: -1}), "progress.ranks: a time"},
		{"much progress", progress(host, slices.Repeat([]*musterv1.RankProgress{{Proc: rank, Order: 9}}, 8000)...), "progress: "},
		{"report for a rank", reports(&musterv1.ProcReport{Proc: rank, HeldOrder: 9}), ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			if err := Check(c.m); c.wrong == "" {
				require.NoError(t, err)
			} else {
				require.ErrorContains(t, err, c.wrong)
			}
		})
	}
}

func usage(world string, runs, times int, note string) *musterv1.SessionRequest {
	list := make([]uint64, runs)
	w := &musterv1.HostUsage_World{World: world, Orders: list, MemoryBytes: list, PeakMemoryBytes: list, CpuNs: list[:times]}
	report := &musterv1.SessionReport{Usage: &musterv1.HostUsage{Worlds: []*musterv1.HostUsage_World{w}, NoLimits: note}}
	return &musterv1.SessionRequest{Body: &musterv1.SessionRequest_Report{Report: report}}
}

func withStandbys(r *musterv1.SessionRequest, standbys ...*musterv1.Standby) *musterv1.SessionRequest {
	r.GetReport().Usage.Worlds[0].Standbys = standbys
	return r
}
