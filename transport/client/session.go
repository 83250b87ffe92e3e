package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	musterv1 "muster/proto/muster/v1"
	"muster/proto/muster/v1/musterv1grpc"
	"muster/transport/rpcstatus"
)

const (
	// maxSilences is how many periods of silence end a session although the leader answers that it
	// leads. Such a leader is slow, and new sessions would make it slower. But the stream may also
	// be stuck.
	maxSilences = 4
	// defaultInterval is used if the cluster set no report interval.
	defaultInterval = 2 * time.Second
)

// Errors that end a session. Each asks for a different next step.
var (
	errLost        = errors.New("the server does not answer, or does not lead")
	errNewerLeader = errors.New("a newer leader is known")
	errRejoin      = errors.New("the member must join again")
	errExpired     = fmt.Errorf("the member expired: %w", errRejoin)
)

// session is a stream to one server. Its fields belong to the goroutine of run. Another goroutine
// only receives.
type session struct {
	member     *Member
	address    string
	stream     musterv1grpc.MemberService_SessionClient
	messages   chan *musterv1.SessionResponse
	broken     chan error
	goroutines sync.WaitGroup
	began      time.Time
	received   *activity // of the connection
	own        *activity // of this session alone

	helloSent time.Time // by Client.now
	epoch     uint64    // of the hello
	round     uint64    // of the host, at the hello
	// These make a Grant, see host_pause.go. grantedFrom is zero before the first.
	grantedFrom    time.Time
	committedOrder uint64
	settings       *musterv1.MemberSettings
	// leader is nil before the welcome. Until then the session obeys nothing and reports nothing.
	leader  *musterv1.LeaderHint
	seq     uint64
	unacked []sentReport        // in ascending order
	usage   *musterv1.HostUsage // the last one that was sent

	output chan *musterv1.HostOutput // answers to queries
	tails  uint64                    // the seq of the last tails that were sent

	commands    map[uint64]*Command // of a host, by ExecOrder.id
	execReports chan *musterv1.ExecReport
	pmiBegun    bool // PMIHandler knows of this session

	// Sent messages about orders.
	answers     uint64
	uncommitted []answer
	confirmed   uint64                        // the highest order that was confirmed
	fetched     []uint64                      // the runs that were reported as fetched, ascending
	results     int                           // the number of stop results
	runs        map[uint64]*musterv1.HeldRank // the state of each run, by spawn order
	progress    map[uint64]*Progress          // of each run, by spawn order
	progressing bool                          // a regular report of progress is not committed yet
	gpus        gpuPace
}

// session opens a session and runs it until it ends. welcome reports whether the server accepted
// it.
func (m *Member) session(ctx context.Context, address string) (welcome bool, err error) {
	if address == "" {
		return false, errLost
	}
	conn, err := m.client.servers.connect(ctx, address)
	if err != nil {
		return false, err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	hangs := time.AfterFunc(m.client.silenceLimit(), cancel) // the check of the rules may wait for the server
	stream, err := newMembers(conn).Session(m.client.declarePace(ctx, m.Timeouts()))
	hangs.Stop()
	if err != nil {
		return false, err
	}
	s := &session{
		member: m, address: address, stream: stream, began: time.Now(),
		received: m.client.servers.received(address), own: newActivity(),
		messages: make(chan *musterv1.SessionResponse), broken: make(chan error, 1),
	}
	defer s.goroutines.Wait()
	defer cancel()
	s.goroutines.Go(func() { s.receive(ctx) })
	err = s.run(ctx)
	return s.leader != nil, err
}

// receive passes messages to run. Messages without a body only show that the leader is alive.
func (s *session) receive(ctx context.Context) {
	for {
		message, err := s.stream.Recv()
		if err != nil {
			s.broken <- err
			return
		}
		s.received.now()
		s.own.now()
		if message.GetBody() == nil {
			s.member.client.reconnect.setWindow(message.GetReturnWithinMs())
			s.member.client.servers.redialMs.Store(message.GetRedialWithinMs())
			continue
		}
		select {
		case s.messages <- message:
		case <-ctx.Done():
			return
		}
	}
}

// run sends the hello, and then handles messages and timers. It returns why the session has ended.
func (s *session) run(ctx context.Context) error {
	if s.member.host != nil {
		s.output = make(chan *musterv1.HostOutput, maxQueries)
		s.commands = map[uint64]*Command{}
		s.execReports = make(chan *musterv1.ExecReport)
	}
	s.hello()
	c := s.member.client
	silent := s.received.silent(c.silenceLimit) // nil while checkLeader is at work
	var silences silenceCount
	leads := make(chan bool)
	interval := cmp.Or(time.Duration(s.member.Timeouts().GetReportIntervalNs()), defaultInterval)
	report := time.NewTimer(c.untilReport(interval))
	defer report.Stop()
	for {
		newest, replaced := c.leader.watch()
		if s.leader != nil && compareLeaders(newest, s.leader) > 0 {
			return errNewerLeader
		}
		if h := s.member.host; h != nil && h.currentRound() != s.round {
			return errLapsed
		}
		select {
		case <-replaced: // the check above decides
		case <-ctx.Done():
			return ctx.Err()
		case err := <-s.broken:
			namesNewerLeader := c.learn(rpcstatus.Refusal(err))
			if namesNewerLeader {
				return errNewerLeader
			}
			return err
		case <-silent:
			if s.silence() < c.silenceLimit() { // this session is younger than the silence
				silent = s.received.silent(c.silenceLimit)
				continue
			}
			silences.add(s.received.at())
			if s.givesUpAfter(silences.periods) {
				return errLost
			}
			silent = nil
			s.checkLeader(ctx, silences.periods == 1, leads)
		case still := <-leads:
			if !still && s.silence() >= c.silenceLimit() {
				return errLost
			}
			silent = s.received.silent(c.silenceLimit)
		case message := <-s.messages:
			if err := s.handle(message); err != nil {
				return err
			}
		case r := <-s.execReports:
			s.sendExecReport(r)
		case <-s.member.wake:
			s.sendNews()
		case <-report.C:
			if s.isStuck() {
				return errLost
			}
			report.Reset(c.untilReport(interval))
			s.gpus.refill()
			s.sendNews()
			s.sendProgress(true)
			s.report()
		}
	}
}

// silenceCount counts the periods of silence since the last message of a connection.
type silenceCount struct {
	periods     int
	lastMessage time.Time
}

// add counts one more period. A message since the one before restarts the count.
func (c *silenceCount) add(lastMessage time.Time) {
	if lastMessage != c.lastMessage {
		*c = silenceCount{lastMessage: lastMessage}
	}
	c.periods++
}

// givesUpAfter reports whether so many periods of silence end the session, even if its server
// still leads.
func (s *session) givesUpAfter(silences int) bool {
	if s.leader == nil || silences >= maxSilences {
		return true
	}
	return silences == maxSilences-1 && s.member.leaseEndsInSilence()
}

// checkLeader queries in the background whether the silent leader still leads, and sends the result
// to leads.
func (s *session) checkLeader(ctx context.Context, firstSilence bool, leads chan<- bool) {
	leader := s.leader
	s.goroutines.Go(func() {
		still := s.member.client.stillLeads(ctx, leader, firstSilence)
		select {
		case leads <- still:
		case <-ctx.Done():
		}
	})
}

// isStuck reports whether this session has received nothing for too long. Other sessions with its
// server may still work, so the connection need not be silent.
func (s *session) isStuck() bool {
	lease := time.Duration(s.member.Timeouts().GetLeaseNs())
	return time.Since(s.own.at()) > max(lease, maxSilences*maxSilence)
}

// untilReport returns the time until the next report. All members of a client with the same
// interval report at the same time, so that their reports share a packet.
func (c *Client) untilReport(interval time.Duration) time.Duration {
	return interval - time.Since(c.created)%interval
}

// silence returns how long no session of this connection has received anything, counted from the
// start of this one.
func (s *session) silence() time.Duration {
	return min(time.Since(s.received.at()), time.Since(s.began))
}

// send sends a message. A failure ends the stream, so receive returns it.
func (s *session) send(message *musterv1.SessionRequest) { _ = s.stream.Send(message) }

// hello identifies the member and reports what it runs.
func (s *session) hello() {
	m := s.member
	if m.host != nil {
		s.round = m.host.currentRound()
	}
	m.mu.Lock()
	self := &musterv1.HelloMember{Proc: m.joined.GetProc(), HighestOrder: m.highest, Nonce: m.joined.nonce}
	hello := &musterv1.Hello{Epoch: m.joined.GetEpoch(), Members: []*musterv1.HelloMember{self}}
	m.mu.Unlock()
	s.epoch = hello.GetEpoch()
	if m.host != nil {
		// Read after the highest order, so that the runs of all orders up to it are included.
		self.HighestOrder = m.host.beforeChecks(self.HighestOrder)
		hello.Ranks, self.Held, self.Worlds = m.host.held()
		self.Features, self.Address = m.presentOffer().GetFeatures(), m.presentAddress()
		self.MilliCpus, self.MemoryBytes = m.cfg.Offer.GetMilliCpus(), m.cfg.Offer.GetMemoryBytes()
		self.Survivors, self.EndedExtension = m.host.listSurvivors(), m.host.lastEndedExtension()
		if why := m.Unwell(); why != nil {
			self.Unwell = shortCause(why)
		}
		m.host.gpus.deferExits(hello.Ranks)
		m.host.deferAnnounced(hello.Ranks)
		s.setRuns(hello.Ranks)
	}
	s.confirmed, s.committedOrder = self.GetHighestOrder(), self.GetHighestOrder()
	s.helloSent = m.client.now()
	s.send(&musterv1.SessionRequest{Body: &musterv1.SessionRequest_Hello{Hello: hello}})
}
