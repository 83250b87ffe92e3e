package pmi

import (
	"fmt"
	"slices"
	"sync"
	"time"

	"muster/cmd/internal/child/keeper"
	"muster/cmd/internal/host/machine"
	musterv1 "muster/proto/muster/v1"
)

// The ranks of an attempt publish their keys in rounds. On each host, a round has these steps:
//
//	method   step
//	update   a keeper brings the keys of its rank, and the round that the rank has entered
//	Reports  the session sends those to the leader, with a cursor if a rank waits
//	Receive  the leader returns the keys of all ranks from that cursor on, in one or more replies
//	respond  the waiting ranks get their answers once the host has the complete round
//
// An exchange has at most one report in flight. A new session sends all keys again, since it may
// have another leader. An exchange that has failed answers each request with its failure.

const (
	// maxPMIHost bounds the keys of all worlds on a host. It is in bytes, and each key counts
	// pmiKeyOverhead extra.
	maxPMIHost     = 256 << 20
	pmiKeyOverhead = 64
	// pmiReportBytes is the size at which a report is full, and maxPMIInFlight bounds the reports
	// without a reply. So other messages of the session never wait long.
	pmiReportBytes = 32 << 10
	maxPMIInFlight = 2
	// pmiRetry is the time after which a host repeats a report, since its reply may be dropped.
	pmiRetry = 2 * time.Second
	// pmiRetention is how long the keys of an attempt outlive its last run on this host. The end of
	// the world may come much later, or on other hosts.
	pmiRetention = 10 * time.Minute
)

// pmiRun is a run whose program may use PMI.
type pmiRun struct {
	of      machine.Generation
	attempt uint32
	rank    uint32
	number  uint64                // of its spawn order
	order   func(keeper.PMIOrder) // sends a message to its keeper
	wake    func()                // makes the session call Reports

	// Guarded by Host.mu.
	exchange    *pmiExchange // nil before its first news
	keys        []*musterv1.PMIKey
	entered     uint32 // the latest round that it has entered
	request     uint64 // the keeper's request that waits for that round; 0 = none
	get         []byte // the key whose value that request wants
	over        bool   // the run has ended
	sentKeys    int    // how many keys the leader was sent in this session
	sentEntered uint32
}

// pmiExchange is one attempt of a world on this host.
type pmiExchange struct {
	id      uint64
	attempt uint32
	runs    []*pmiRun
	values  map[string][]byte // of complete rounds
	bytes   int
	failure string

	complete, offset uint32 // the cursor: the last complete round, and the number of keys received beyond it
	asked            bool   // the leader has that cursor
	inFlight         bool
	retry            *time.Timer
}

// Host has the exchanges of a host. The zero value is ready for use. Safe for concurrent use.
type Host struct {
	mu        sync.Mutex
	exchanges map[machine.Generation]*pmiExchange
	lastID    uint64
}

// update applies the news of a keeper.
func (h *Host) update(r *pmiRun, news keeper.PMINews) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if r.exchange == nil {
		h.join(r)
	}
	x := r.exchange
	for i, key := range news.Keys {
		isNext := news.First+i == len(r.keys) // skips keys that are repeated or out of order
		if isNext && h.charge(x, len(key.Key)+len(key.Value)+pmiKeyOverhead) {
			r.keys = append(r.keys, &musterv1.PMIKey{Key: key.Key, Value: key.Value, Round: key.Round})
		}
	}
	if len(r.keys) < news.Total && x.failure == "" {
		r.order(keeper.PMIOrder{Read: true, From: len(r.keys)}) // asks the keeper for the remaining keys
		return
	}
	r.entered = max(r.entered, news.Round)
	r.request = news.Request
	r.get = news.Get
	x.respond(r)
	if x.isDue() {
		r.wake()
	}
}

// join adds a run to the exchange of its attempt. A later attempt, or a second run of the same
// rank, replaces the exchange. A run of an earlier attempt gets an exchange that has failed.
func (h *Host) join(r *pmiRun) {
	x := h.exchanges[r.of]
	sameRank := func(other *pmiRun) bool { return other.rank == r.rank }
	if x != nil && r.attempt < x.attempt {
		x = &pmiExchange{failure: attemptOver}
	} else if x == nil || r.attempt > x.attempt || slices.ContainsFunc(x.runs, sameRank) {
		h.drop(r.of)
		h.lastID++
		x = &pmiExchange{id: h.lastID, attempt: r.attempt, values: map[string][]byte{}}
		if h.exchanges == nil {
			h.exchanges = map[machine.Generation]*pmiExchange{}
		}
		h.exchanges[r.of] = x
	}
	r.exchange = x
	x.runs = append(x.runs, r)
}

const attemptOver = "MPI cannot continue: other ranks were started again without this one; use --restart all"

// drop removes the exchange of a world. h.mu must be held.
func (h *Host) drop(of machine.Generation) {
	if x := h.exchanges[of]; x != nil {
		x.fail(attemptOver)
		delete(h.exchanges, of)
	}
}

// WorldEnded frees the keys of a world whose runs have ended.
func (h *Host) WorldEnded(of machine.Generation) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.drop(of)
}

// ended notes the end of a run. The exchange is dropped pmiRetention after its last run has ended.
func (h *Host) ended(r *pmiRun) {
	h.mu.Lock()
	defer h.mu.Unlock()
	r.over = true
	r.request = 0
	if r.exchange == nil || r.exchange.isRunning() {
		return
	}
	of, id := r.of, r.exchange.id // the timer must not hold r, which would keep the keys in memory
	time.AfterFunc(pmiRetention, func() {
		h.mu.Lock()
		defer h.mu.Unlock()
		if x := h.exchanges[of]; x != nil && x.id == id && !x.isRunning() {
			h.drop(of)
		}
	})
}

// charge adds bytes to an exchange, and reports success. The exchange fails if the host is full.
func (h *Host) charge(x *pmiExchange, bytes int) bool {
	total := bytes
	for _, other := range h.exchanges {
		total += other.bytes
	}
	if total > maxPMIHost {
		x.fail(fmt.Sprintf("MPI cannot continue: the jobs on its host have more than %d MiB of PMI keys", maxPMIHost>>20))
	}
	if x.failure == "" {
		x.bytes += bytes
	}
	return x.failure == ""
}

// Reports returns the reports that the session must send now. The caller fills in their host.
func (h *Host) Reports(newSession bool) (reports []*musterv1.PMIReport) {
	h.mu.Lock()
	defer h.mu.Unlock()
	inFlight := 0
	for _, x := range h.exchanges {
		if newSession {
			x.offset = 0
			x.asked = false
			x.inFlight = false
			for _, r := range x.runs {
				r.sentKeys, r.sentEntered = 0, 0
			}
		}
		if x.inFlight {
			inFlight++
		}
	}
	for of, x := range h.exchanges { // in random order, so that each gets its turn
		if x.isDue() && inFlight+len(reports) < maxPMIInFlight {
			reports = append(reports, x.report(of.Number))
			h.retryLater(x)
		}
	}
	return reports
}

func (h *Host) retryLater(x *pmiExchange) {
	if x.retry != nil {
		x.retry.Reset(pmiRetry)
		return
	}
	x.retry = time.AfterFunc(pmiRetry, func() {
		h.mu.Lock()
		defer h.mu.Unlock()
		x.asked, x.inFlight = false, false
		x.runs[0].wake() // any run wakes the same session
	})
}

// Receive applies a reply of the leader.
func (h *Host) Receive(reply *musterv1.PMIReply) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, x := range h.exchanges {
		if x.id == reply.GetId() {
			h.apply(x, reply)
		}
	}
}

func (h *Host) apply(x *pmiExchange, reply *musterv1.PMIReply) {
	x.inFlight = x.inFlight && !reply.GetAcknowledges()
	firstRunning := slices.IndexFunc(x.runs, func(r *pmiRun) bool { return !r.over })
	if firstRunning >= 0 && reply.GetWarning() != "" {
		x.runs[firstRunning].order(keeper.PMIOrder{Warning: reply.GetWarning()})
	}
	if reply.GetFailure() != "" {
		x.fail(reply.GetFailure())
	}
	if at := reply.GetCursor(); at == nil || at.GetRound() != x.complete || at.GetOffset() != x.offset {
		return // the reply has no keys for the present cursor
	}
	for _, key := range reply.GetKeys() {
		addedBytes := len(key.GetKey()) + len(key.GetValue()) + pmiKeyOverhead
		if old, has := x.values[string(key.GetKey())]; has {
			addedBytes = len(key.GetValue()) - len(old)
		}
		if !h.charge(x, addedBytes) {
			return
		}
		x.values[string(key.GetKey())] = key.GetValue()
	}
	x.offset += uint32(len(reply.GetKeys()))
	x.asked = false
	if reply.GetComplete() > x.complete {
		x.complete, x.offset = reply.GetComplete(), 0
	}
	for _, r := range x.runs {
		x.respond(r)
	}
}

// respond completes the request of a run, if it can.
func (x *pmiExchange) respond(r *pmiRun) {
	mustWait := x.failure == "" && r.entered > x.complete
	if r.request == 0 || mustWait {
		return
	}
	value, found := x.values[string(r.get)]
	r.order(keeper.PMIOrder{Request: r.request, Found: found, Value: value, Failure: x.failure})
	r.request = 0
}

// fail frees the keys, and fails each rank when it next needs them.
func (x *pmiExchange) fail(why string) {
	if x.failure == "" {
		x.failure = why
	}
	x.values = nil
	x.bytes = 0
	x.inFlight = false
	for _, r := range x.runs {
		r.keys = nil
		x.respond(r)
	}
}

func (x *pmiExchange) isRunning() bool {
	return slices.ContainsFunc(x.runs, func(r *pmiRun) bool { return !r.over })
}

func (x *pmiExchange) waits() bool {
	return slices.ContainsFunc(x.runs, func(r *pmiRun) bool { return r.request != 0 })
}

func (r *pmiRun) hasNews() bool { return r.sentEntered < r.entered }

// isDue reports whether the leader needs a report.
func (x *pmiExchange) isDue() bool {
	if x.failure != "" || x.inFlight {
		return false
	}
	needsKeys := !x.asked && x.waits()
	return needsKeys || slices.ContainsFunc(x.runs, (*pmiRun).hasNews)
}

// report returns the next report, and counts it as sent.
func (x *pmiExchange) report(generation uint64) *musterv1.PMIReport {
	report := &musterv1.PMIReport{Id: x.id, Generation: generation}
	size := 0
	for i, r := range x.runs {
		isNeeded := r.hasNews() || i == 0 // the first run is always sent: it proves that the host runs the attempt
		if size >= pmiReportBytes || !isNeeded {
			continue
		}
		rank := &musterv1.PMIRank{Rank: r.rank, Order: r.number, FirstKey: uint32(r.sentKeys)}
		size += pmiKeyOverhead
		for r.sentKeys < len(r.keys) && size < pmiReportBytes {
			key := r.keys[r.sentKeys]
			rank.Keys = append(rank.Keys, key)
			size += len(key.Key) + len(key.Value) + pmiKeyOverhead
			r.sentKeys++
		}
		if r.sentKeys == len(r.keys) {
			r.sentEntered = r.entered
		}
		rank.Entered = r.sentEntered
		report.Ranks = append(report.Ranks, rank)
	}
	x.inFlight = true
	x.asked = x.waits()
	if x.asked {
		report.Cursor = &musterv1.PMICursor{Round: x.complete, Offset: x.offset}
	}
	return report
}
