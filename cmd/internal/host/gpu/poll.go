package gpu

import (
	"context"
	"errors"
	"os/exec"
	"slices"
	"time"
)

const (
	// Unknown stands for a number that the driver has not given.
	Unknown = -1
	// DefaultPoll is the usual Options.Poll.
	DefaultPoll = 30 * time.Second
	// troublePoll is the longest time between two polls while a GPU is busy or the driver fails.
	troublePoll = 5 * time.Second
	// leastPause is the shortest pause before a poll that was requested early.
	leastPause = 100 * time.Millisecond
	// A sample holds for freshPolls polls, and at least for leastFresh.
	freshPolls, leastFresh = 3, 5 * time.Second
)

// Sample is the use of a GPU. Each number may be Unknown.
type Sample struct {
	At                      time.Time
	Busy                    int64 // per cent
	MemoryUsed, MemoryTotal int64 // bytes
}

// signs maps fields of nvidia-smi to what they show of a GPU's health. A field without a value is
// absent, so it neither begins nor ends a fault.
type signs map[string]kind

// listing is the key in signs for the state of the GPU as a whole, such as lost.
const listing = "listing"

// reading is what a poll shows of one GPU.
type reading struct {
	identity
	Sample
	signs  signs
	errors int64 // the count of uncorrected errors since the last reset
	split  bool  // by MIG

	awaitsFabric bool
}

func lostReading(of identity) reading {
	unknown := Sample{Busy: Unknown, MemoryUsed: Unknown, MemoryTotal: Unknown}
	return reading{identity: of, Sample: unknown, signs: signs{listing: lost}, errors: Unknown}
}

// answer is the result of a poll.
type answer struct {
	readings []reading
	complete bool // each GPU without a reading is lost
	lacksOne bool // some GPU is lost, and the list may have ended there
	unasked  bool // the poll is off or impossible
	isBasic  bool // it has only the basicFields, although the driver knows more
	driver   driverTrouble

	findsNone  bool // the driver has no GPU at all
	lacksNodes bool // see Monitor.lacksNodes
}

// Sample returns the last sample of a device, if that is fresh.
func (m *Monitor) Sample(device string) (s Sample, ok bool) {
	if m == nil {
		return s, false
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if c := m.cardOf(device); c != nil && time.Since(c.sample.At) <= max(freshPolls*m.cfg.Poll, leastFresh) {
		return c.sample, true
	}
	return s, false
}

// learnInstalled adds the GPUs that the kernel's files show to the inventory. It returns the answer
// that replaces a poll which is off or impossible.
func (m *Monitor) learnInstalled(amd []string) answer {
	installed := answer{unasked: true}
	found := nvidiaCards()
	for _, r := range readAMD(amd).readings {
		found = append(found, r.identity)
	}
	for _, one := range found {
		m.learn(one)
		r := lostReading(one)
		r.signs = nil // the GPU is not lost; only its numbers are unknown
		installed.readings = append(installed.readings, r)
	}
	return installed
}

// followDriver polls until ctx ends. It signals hasInventory once it knows which GPUs exist. amd
// has the render nodes of AMD's GPUs.
func (m *Monitor) followDriver(ctx context.Context, amd []string, hasInventory wakeup) {
	installed := m.learnInstalled(amd)
	if len(installed.readings) > 0 && installed.readings[0].Model != "" {
		hasInventory.send()
	}
	for {
		m.mu.Lock()
		polled := m.polled
		m.polled = make(chan struct{})
		m.busySince = time.Now()
		m.mu.Unlock()
		a, usedSMI := m.poll(ctx, amd, installed)
		a.lacksNodes = len(amd) == 0 && m.lacksNodes()
		for _, r := range a.readings {
			m.learn(r.identity)
		}
		hasInventory.send()
		if !await(ctx, m.attached) { // until Run has set the cluster to report to
			return
		}
		m.apply(a)
		close(polled) // wakes CatchUp
		m.conclude(ctx, usedSMI)
		if !m.pause(ctx) {
			return
		}
	}
}

func (m *Monitor) poll(ctx context.Context, amd []string, installed answer) (_ answer, usedSMI bool) {
	switch {
	case m.cfg.Poll == 0:
		return installed, false
	case len(amd) > 0:
		return readAMD(amd), false
	}
	a, err := m.smi.read(ctx, allFields)
	if errors.Is(err, exec.ErrNotFound) {
		m.warn("nvidia-smi is not in PATH, so the use of the GPUs and some of their faults are unknown")
		return installed, false
	}
	if err != nil && ctx.Err() == nil {
		m.warn("nvidia-smi has failed; the agent keeps polling, and does not log this again", "error", err)
	}
	return a, true
}

// conclude sends the inventory, looks for processes outside Muster, and reports recovered GPUs.
// These steps may hang, so they run after the faults of a poll have been reported.
func (m *Monitor) conclude(ctx context.Context, usedSMI bool) {
	m.sendInventory()
	if !m.cfg.isTransient() {
		var tool *smi
		if usedSMI {
			tool = &m.smi
		}
		m.findOutsiders(ctx, tool)
		m.sendInventory()
		m.returnSound(ctx)
	}
}

// pause waits for the next poll, and reports whether ctx goes on.
func (m *Monitor) pause(ctx context.Context) bool {
	m.mu.Lock()
	m.busySince = time.Time{}
	isAvoided := func(c *card) bool { return m.cfg.AvoidBusy && c.Outsider != "" }
	hasTrouble := m.state.Driver != driverWorks || slices.ContainsFunc(m.state.Cards, isAvoided)
	m.mu.Unlock()
	interval := m.cfg.Poll
	if interval == 0 {
		interval = DefaultPoll // even without polling, a failed Config.Check must be retried
	}
	if hasTrouble {
		interval = min(interval, troublePoll)
	}
	due, cancel := context.WithTimeout(ctx, interval)
	defer cancel()
	await(due, time.After(leastPause))
	await(due, m.pollSoon)
	return ctx.Err() == nil
}

// apply reports what has changed since the last poll.
func (m *Monitor) apply(a answer) {
	m.mu.Lock()
	defer m.mu.Unlock()
	driverFails := m.updateDriver(a)
	m.awaitsPoll = false
	m.sendInventoryLocked() // The cluster needs the inventory and its memories before the news.
	if driverFails {
		m.reportNoDriver()
	}
	early := m.unknown // The poll may have added the cards of these records.
	m.unknown = nil
	for _, r := range early {
		m.handleRecord(r, 0)
	}
	m.updateCards(a)
}

// updateCards applies each reading to its card. A card without a reading counts as lost only if the
// answer proves that. m.mu must be held.
func (m *Monitor) updateCards(a answer) {
	missing := slices.Clone(m.state.Cards)
	var listed []*card
	var readings []reading
	for _, r := range lostFirst(a.readings) {
		c := m.cardAt(r.Address)
		if r.Address == "" {
			c = m.find(func(c *card) bool { return c.Index == r.Index && !c.Shifted })
		}
		if i := slices.Index(missing, c); i >= 0 {
			missing = slices.Delete(missing, i, i+1)
			listed = append(listed, c)
			readings = append(readings, r)
		}
	}
	identifiesLost := a.lacksOne && len(missing) == 1
	if a.complete || identifiesLost {
		for _, c := range missing {
			m.update(c, missingReading(c, a))
		}
	}
	for i, c := range listed { // lost GPUs must be reported first; see lostFirst
		c.Unseen = false
		m.update(c, readings[i])
	}
}

// missingReading returns the reading of a card that an answer lacks.
//
// NVIDIA's driver keeps the files of a GPU that it could not initialise, while nvidia-smi omits it
// without an error. The other GPUs work, so it must not count as lost, which would close the host.
func missingReading(c *card, a answer) reading {
	r := lostReading(c.identity)
	neverCameUp := c.Unseen && a.complete && !c.Gone && !c.AMD
	if neverCameUp {
		r.signs[listing] = needsReset
	}
	return r
}

// lostFirst returns the readings with those of lost GPUs at the front. The driver may ask for a
// reboot on all other GPUs because of them, and the cluster must know that reason by then.
func lostFirst(readings []reading) []reading {
	var first, rest []reading
	for _, r := range readings {
		if r.signs[listing] == lost {
			first = append(first, r)
		} else {
			rest = append(rest, r)
		}
	}
	return append(first, rest...)
}
