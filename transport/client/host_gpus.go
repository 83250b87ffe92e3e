package client

import (
	"cmp"
	"context"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"
	"unicode"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

const (
	// A leader accepts that many GPUs and news in a report, and texts of that many bytes.
	maxGPUs, maxGPUText = 128, 64
	// gpuBurst is how many reports of repeated news a session sends at once. After those it sends
	// one with each heartbeat.
	gpuBurst = 8
	// Xids above maxXid, which no driver has, count as repetitions of each other.
	maxXid = 255
)

// gpuLane has the latest news of each kind about each GPU of a host. It keeps them after their
// commit, since a restored state may lack them, until a GPU.memory replaces them.
type gpuLane struct {
	mu        sync.Mutex
	stream    uint64
	boot      string
	inventory []*musterv1.GPU
	news      map[gpuTopic]gpuNews
	// These count changes: all, up to the inventory, up to the last new topic, and committed ones.
	seq, described, novel, committed uint64
	incarnation                      uint64        // of the host, for which those are committed
	flushed                          chan struct{} // closed at the next commit; may be nil
}

type gpuTopic struct {
	device string
	kind   musterv1.GPUNews_Kind
	xid    uint32
}

type gpuNews struct {
	*musterv1.GPUNews
	at time.Time // by Client.now
}

// SetGPUs describes the GPUs of this host, and identifies the present boot of its machine. Call it
// before ReportGPU. It does not block. It sends the first description, even an empty one, and then
// only changes. The last description is sent again after each join.
func (m *Member) SetGPUs(boot string, gpus []*musterv1.GPU) {
	if m.host == nil {
		return
	}
	var inventory []*musterv1.GPU
	for _, g := range gpus {
		if m.offersGPU(g.GetDevice()) && len(inventory) < maxGPUs {
			inventory = append(inventory, &musterv1.GPU{
				Device: g.Device, Uuid: gpuText(g.Uuid), PciAddress: gpuText(g.PciAddress), Model: gpuText(g.Model),
				Outsider: gpuText(g.Outsider), Avoided: g.Avoided,
				Driver: g.Driver, Split: g.Split, Memory: sendableMemory(g.Memory), Locality: sendableLocality(g.Locality),
			})
		}
	}
	l := &m.host.gpus
	l.mu.Lock()
	defer l.mu.Unlock()
	l.boot = gpuText(boot)
	isSame := slices.EqualFunc(inventory, l.inventory, func(a, b *musterv1.GPU) bool { return proto.Equal(a, b) })
	if !isSame || l.described == 0 {
		l.dropRememberedNews(inventory)
		l.seq++
		l.inventory, l.described = inventory, l.seq
		m.poke()
	}
}

// sendableMemory returns a copy of a memory that a leader accepts. memory may be nil.
func sendableMemory(memory *musterv1.GPUMemory) *musterv1.GPUMemory {
	if memory == nil {
		return nil
	}
	sendable := proto.CloneOf(memory)
	sendable.Boot = gpuText(memory.Boot)
	if f := memory.Out; f != nil {
		// Omits Host, Device, AtNs: the leader sets them.
		sendable.Out = &musterv1.GPUFault{Kind: f.Kind, Xid: f.Xid, AtUnixMs: f.AtUnixMs}
	}
	return sendable
}

// sendableLocality returns a copy of a position that a leader accepts. where may be nil.
func sendableLocality(where *musterv1.GPULocality) *musterv1.GPULocality {
	if where == nil {
		return nil
	}
	return &musterv1.GPULocality{Socket: where.Socket, NumaNode: where.NumaNode, PciePath: gpuText(where.PciePath)}
}

// dropRememberedNews drops the committed news of the GPUs whose memory the next inventory changes.
// That memory is the result of those news. Repeating them to a restored state would take a GPU out
// that an operator has cleared since. l.mu must be held.
func (l *gpuLane) dropRememberedNews(next []*musterv1.GPU) {
	for _, g := range next {
		hasSameMemory := func(old *musterv1.GPU) bool { return old.Device == g.Device && proto.Equal(old.Memory, g.Memory) }
		if g.Memory == nil || slices.ContainsFunc(l.inventory, hasSameMemory) {
			continue
		}
		maps.DeleteFunc(l.news, func(topic gpuTopic, n gpuNews) bool {
			isOfGPU := topic.device == g.Device || topic.kind == musterv1.GPUNews_KIND_SWITCH
			return isOfGPU && n.Seq <= l.committed
		})
	}
}

func (m *Member) offersGPU(device string) bool {
	return len(device) <= maxGPUText && slices.Contains(m.cfg.Offer.GetDevices(), device)
}

func gpuText(text string) string {
	return strings.Map(func(r rune) rune {
		if !unicode.IsPrint(r) || r == unicode.ReplacementChar {
			return '?'
		}
		return r
	}, text[:min(len(text), maxGPUText)])
}

// ReportGPU reports a fault of a GPU that this host offers, or that it is sound. The cluster gets
// the news before any later exit. It does not block, and merges repetitions.
func (m *Member) ReportGPU(news *musterv1.GPUNews) {
	isSwitch := news.GetKind() == musterv1.GPUNews_KIND_SWITCH && news.Device == ""
	if m.host == nil || !isSwitch && !m.offersGPU(news.GetDevice()) {
		return
	}
	l, topic := &m.host.gpus, gpuTopic{news.Device, news.Kind, min(news.Xid, maxXid+1)}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.news == nil {
		l.news, l.stream = map[gpuTopic]gpuNews{}, rand.Uint64()
	}
	if l.seq++; l.news[topic].GPUNews == nil {
		l.novel = l.seq
	}
	news = proto.CloneOf(news)
	news.Seq = l.seq
	l.news[topic] = gpuNews{news, m.client.now()}
	m.poke()
}

// FlushGPUs waits until the cluster has committed all earlier calls of SetGPUs and ReportGPU, or
// until ctx ends.
func (m *Member) FlushGPUs(ctx context.Context) error {
	if m.host == nil {
		return nil
	}
	l := &m.host.gpus
	l.mu.Lock()
	for seq := l.seq; l.committed < seq; l.mu.Lock() {
		if l.flushed == nil {
			l.flushed = make(chan struct{})
		}
		flushed := l.flushed
		l.mu.Unlock()
		select {
		case <-flushed:
		case <-ctx.Done():
			return contextError(ctx)
		}
	}
	l.mu.Unlock()
	return nil
}

// deferExits removes the exits from a hello while news may explain them. They follow the news.
func (l *gpuLane) deferExits(runs []*musterv1.HeldRank) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, r := range runs {
		if r.Started && len(l.news) > 0 && l.committed < l.seq {
			r.Exit = nil
		}
	}
}

// gpuPace is what a session has sent of a gpuLane.
type gpuPace struct {
	sent  uint64
	spent int // of gpuBurst
}

func (p *gpuPace) refill() { p.spent = max(p.spent-1, 0) }

// sendGPUs sends the news that is due. All is due if one of the runs has a new exit.
func (s *session) sendGPUs(runs []*musterv1.HeldRank) {
	exits := slices.ContainsFunc(runs, func(r *musterv1.HeldRank) bool { return r.Exit != nil && s.runs[r.Order].GetExit() == nil })
	l := &s.member.host.gpus
	for more := true; more; {
		report := l.next(&s.gpus, s.member.Proc(), s.member.client.now(), exits)
		if report == nil {
			return
		}
		seq := s.gpus.sent
		s.sendAnswer(&musterv1.SessionRequest{Body: &musterv1.SessionRequest_Gpus{Gpus: report}}, func() {
			l.commit(seq)
			s.member.poke()
		})
		more = exits && len(report.News) == maxGPUs
	}
}

// next returns the next report of a session; nil if none is due.
func (l *gpuLane) next(p *gpuPace, host *musterv1.ProcRef, now time.Time, urgent bool) *musterv1.GPUReport {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.incarnation != host.GetIncarnation() {
		l.incarnation, l.committed = host.GetIncarnation(), 0
	}
	from := max(p.sent, l.committed)
	if from == l.seq || !urgent && (p.sent > l.committed || p.spent == gpuBurst && l.novel <= from) {
		return nil
	}
	report := &musterv1.GPUReport{Host: host, Boot: l.boot, Stream: l.stream}
	if l.described > from {
		report.Gpus = l.inventory
	}
	for _, n := range l.news {
		if n.Seq > from {
			aged := proto.CloneOf(n.GPUNews)
			aged.AgeNs = int64(now.Sub(n.at))
			report.News = append(report.News, aged)
		}
	}
	slices.SortFunc(report.News, func(a, b *musterv1.GPUNews) int { return cmp.Compare(a.Seq, b.Seq) })
	if p.sent, p.spent = l.seq, min(p.spent+1, gpuBurst); len(report.News) > maxGPUs {
		report.News, p.sent = report.News[:maxGPUs], report.News[maxGPUs-1].Seq
	}
	return report
}

func (l *gpuLane) commit(seq uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.committed = seq; l.flushed != nil {
		close(l.flushed)
		l.flushed = nil
	}
}
