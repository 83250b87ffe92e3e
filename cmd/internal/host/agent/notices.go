package agent

import (
	"fmt"
	"path/filepath"
	"strconv"

	"muster/cmd/internal/child/batchnode"
	"muster/cmd/internal/host/machine"
	"muster/cmd/internal/host/rankenv"
	"muster/transport/client"
)

// warnedFile in the directory of a rank has the number of the last warning that its program got.
const warnedFile = "warned"

// NoticeRank warns a program of its time limit, or shows it whether it is being preempted. It
// tells a batch node that its job hangs, and which GPUs are out. It implements
// client.NoticeHandler.
func (a *Agent) NoticeRank(rank *client.Rank, notice client.Notice) {
	one := a.run(rank.Number)
	if one == nil {
		return
	}
	if notice.Warning != 0 && notice.Warning != one.warned {
		a.warn(one, notice)
	}
	if notice.Hang != "" && notice.Hang != one.toldHang && isBatchNode(one.rank.Order) {
		one.toldHang = notice.Hang
		tellNode(one, batchnode.Notice{Hang: notice.Hang})
	}
	tellOfGPUsOut(one, notice.GPUsOut)
	a.monitor.mu.Lock()
	defer a.monitor.mu.Unlock()
	if one.progress.ended {
		return
	}
	if notice.Preempted != one.progress.saves.preempted {
		a.logOf(rank).Info("rank has a notice", "preempted", notice.Preempted)
		a.monitor.setPreempted(one, notice.Preempted, a.logOf) // a preempted program is polled often for its save
	}
	if err := showPreemption(a.machine, rankenv.PreemptedPath(one.progress.path), notice); err != nil {
		a.logOf(rank).Warn("rank cannot be told whether it is preempted", "error", err)
	}
}

// tellOfGPUsOut passes on a change. An earlier agent may have told the node anything.
func tellOfGPUsOut(one *run, out uint64) {
	isKnown := one.toldGPUsOut != nil && *one.toldGPUsOut == out
	if !isKnown && isBatchNode(one.rank.Order) && len(one.rank.Order.GetDevices()) > 0 {
		one.toldGPUsOut = &out
		one.program.Tell(batchnode.Notice{GPUsOut: new(batchnode.GPUSet(out)), Visitor: &batchnode.AgentAddress{}}.Line())
	}
}

// warn sends the signal of a warning, unless an earlier agent has sent it. It stores the warning's
// number first, since a second signal may end a program that is saving.
func (a *Agent) warn(one *run, notice client.Notice) {
	one.warned = notice.Warning
	if dir := a.cfg.State.RankDir(one.rank.Number); dir != "" {
		path := filepath.Join(dir, warnedFile)
		number := strconv.FormatUint(notice.Warning, 10)
		if stored, _ := a.machine.ReadFile(path); string(stored) == number {
			return
		}
		if err := a.machine.WriteFile(path, []byte(number), machine.Unsynced); err != nil {
			a.logOf(one.rank).Warn("the next agent may repeat the warning of a rank", "error", err)
		}
	}
	a.logOf(one.rank).Info("rank is warned of its time limit", "signal", notice.Signal)
	one.kind().warn(one, notice.Signal)
}

// showPreemption writes the deadline of a preemption to a file, or removes that file.
func showPreemption(m machine.Machine, path string, notice client.Notice) error {
	if path == "" {
		return nil
	}
	if !notice.Preempted {
		return m.Remove(path)
	}
	return m.Put(path, fmt.Appendln(nil, notice.Deadline.Unix())) // on a full disk the file may be empty, which still counts
}
