package client

import (
	"syscall"
	"time"

	musterv1 "muster/proto/muster/v1"
)

// Notice is what the program of a rank must know now. The zero value withdraws an earlier one.
type Notice struct {
	// Preempted is true if its world is to be preempted: after its next save, or else at Deadline.
	Preempted bool
	Deadline  time.Time
	// Warning is not 0 if the time limit of its world is near. The program must get Signal once for
	// each number, also if the host is restarted.
	Warning uint64
	Signal  syscall.Signal
	// Hang says why the world hangs. Only rank 0 of a batch job gets it.
	Hang string
	// GPUsOut has bit i set if device i of the rank is out of service. Only batch jobs get it.
	GPUsOut uint64
}

// NoticeHandler is a HostHandler that passes notices on to programs. Its host must have "notices"
// among the features of its offer.
type NoticeHandler interface {
	HostHandler
	// NoticeRank is called with the present notice of a program that runs, in turn with the other
	// methods. A notice may be repeated. One that precedes the start is passed on after it.
	NoticeRank(rank *Rank, notice Notice)
}

// setNotices replaces all notices.
func (h *hosting) setNotices(all *musterv1.Notices) {
	notices := map[uint64]Notice{}
	for _, n := range all.GetRuns() {
		notice := Notice{Preempted: n.GetPreempted(), Warning: n.GetWarning(), Signal: syscall.Signal(n.GetWarnSignal())}
		notice.Hang = n.GetHang()
		notice.GPUsOut = n.GetGpusOut()
		if notice.Preempted {
			notice.Deadline = time.Now().Add(time.Duration(n.GetPreemptedInNs()))
		}
		notices[n.GetOrder()] = notice
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, r := range h.sorted() {
		notice, has := notices[r.Number]
		// A resumed program may have a notice from the earlier process.
		if _, had := h.notices[r.Number]; has || had || h.notices == nil {
			h.notify(r)
		}
		if notice.Preempted {
			r.saveNews = true // this session may lack its last progress
			h.poke()
		}
	}
	h.notices = notices
	h.setReleased(all.GetReleased())
	h.setPrefetches(all.GetPrefetch())
}

// notify queues the call of the handler with the notice that a run has by then. h.mu must be held.
func (h *hosting) notify(r *Rank) {
	handler, ok := h.handler.(NoticeHandler)
	if !ok {
		return
	}
	h.push(func() {
		h.mu.Lock()
		notice, runs := h.notices[r.Number], r.started && r.exit == nil
		h.mu.Unlock()
		if runs {
			handler.NoticeRank(r, notice)
		}
	})
}
