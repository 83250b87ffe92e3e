package archives

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"golang.org/x/sync/semaphore"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/system"
	"muster/system/clock"
	"muster/system/share"
)

// Peers calls other servers by name. Their refusals are of type system.Refused.
type Peers interface {
	// Held returns the copies of a server: all, or only a if that is not nil.
	Held(ctx context.Context, server string, a *musterv1.Archive) ([]Hash, error)
	// Copy calls Service.Copy on a server.
	Copy(ctx context.Context, server string, a *musterv1.Archive, source string) error
	// Read passes the copy of a server to receive.
	Read(ctx context.Context, server string, a *musterv1.Archive, receive func(io.Reader) error) error
}

// Config of a Service. All fields are required.
type Config struct {
	// Name of this server.
	Name  string
	Store Store
	// Read calls its argument with the state of this server.
	Read func(func(*fsm.State))
	// Propose is that of system.System.
	Propose func(context.Context, *musterv1.Command) (*musterv1.Outcome, error)
	// Members returns the servers of Raft's configuration.
	Members func() []*musterv1.ClusterMember
	// Leads reports whether this server leads, and IsCurrent whether it follows a leader closely.
	Leads, IsCurrent func() bool
	// Room returns the bytes that may be written before the reserve of the Raft log begins. It may be
	// a second old, and negative.
	Room   func() int64
	Logger hclog.Logger
}

// Service keeps the archives of one server. Safe for concurrent use.
type Service struct {
	cfg   Config
	peers Peers

	ctx    context.Context // ends with Run
	cancel context.CancelFunc
	tasks  sync.WaitGroup // grows only with mu held, while ctx has not ended
	wake   chan struct{}  // capacity one: upkeep is due early

	turns    share.Lanes         // one task at a time fetches or verifies an archive
	changing *semaphore.Weighted // a removal of a server takes all, and each commit one
	reserved atomic.Int64        // bytes that Room may not include yet

	mu           sync.Mutex
	notes        map[Hash]*note
	restoreEpoch uint64 // of the state at the last upkeep
	stats        Stats
}

// Stats describe the archives as one server sees them.
type Stats struct {
	// Archives and Bytes are those in the state. Space is the setting upload-space.
	Archives     int
	Bytes, Space uint64
	// Missing is the number of those that this server lacks, and Problem why its last fetch failed.
	Missing int
	Problem string
	// Damaged counts the copies that this server has found damaged.
	Damaged int
	// Census is the leader's last one; empty on other servers.
	Census Census
}

// New returns a Service. Call Bind before any other method.
func New(cfg Config) *Service {
	s := &Service{cfg: cfg, wake: make(chan struct{}, 1), changing: semaphore.NewWeighted(maxCommits), notes: map[Hash]*note{}}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	return s
}

// Bind sets the way to the other servers.
func (s *Service) Bind(peers Peers) { s.peers = peers }

// Run keeps the copies in order until ctx ends. It returns when all tasks have ended.
func (s *Service) Run(ctx context.Context) {
	s.start(s.keepUp)
	s.start(func() { clock.Every(s.ctx, censusInterval, s.recordCensus) })
	<-ctx.Done()
	s.mu.Lock()
	s.cancel()
	s.mu.Unlock()
	s.tasks.Wait()
}

// start runs a task that may outlast its caller. It reports false after the end of Run.
func (s *Service) start(task func()) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ctx.Err() == nil {
		s.tasks.Go(task)
	}
	return s.ctx.Err() == nil
}

// Stats returns the result of the last upkeep and census. It never waits for the disk.
func (s *Service) Stats() Stats {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.stats
}

// servers returns the names of all servers, and of the voters.
func (s *Service) servers() (all, voters []string) {
	for _, m := range s.cfg.Members() {
		if all = append(all, m.Name); m.Voter {
			voters = append(voters, m.Name)
		}
	}
	return all, voters
}

// recorded returns the archives in a state.
func recorded(records []*musterv1.ArchiveRecord) map[Hash]*musterv1.Archive {
	all := make(map[Hash]*musterv1.Archive, len(records))
	for _, rec := range records {
		all[Hash(rec.Archive.Hash)] = rec.Archive
	}
	return all
}

func refuse(reason musterv1.Reason, format string, args ...any) error {
	return system.Refused{Refusal: &musterv1.Refusal{Reason: reason, Message: fmt.Sprintf(format, args...)}}
}

// reasonOf returns the reason of a refusal; 0 for other errors.
func reasonOf(err error) musterv1.Reason {
	refused, _ := errors.AsType[system.Refused](err)
	return refused.Refusal.GetReason()
}

func (s *Service) errStopping() error {
	return refuse(musterv1.Reason_REASON_NOT_SERVING, "server %s is stopping", s.cfg.Name)
}

// note is what a server remembers about one of its copies.
type note struct {
	wanted  time.Time // when it was last written, asked for or seen in the state
	stray   bool      // none of that has happened since the server started, or since a restore
	checked time.Time // when its hash was last found right
	trusted time.Time // until when reads need not check it again
}

// update changes the note of a copy.
func (s *Service) update(h Hash, change func(*note)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	change(s.noteOf(h))
}

// noteOf is called with mu held.
func (s *Service) noteOf(h Hash) *note {
	if s.notes[h] == nil {
		s.notes[h] = &note{wanted: time.Now(), stray: true}
	}
	return s.notes[h]
}

// want keeps a copy for long enough that its record can arrive.
func (n *note) want() { n.wanted, n.stray = time.Now(), false }
