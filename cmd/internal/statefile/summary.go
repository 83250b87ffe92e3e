package statefile

import (
	"fmt"
	"hash/maphash"
	"io"

	"google.golang.org/protobuf/proto"

	"muster/fsm"
	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// Summary is what an operator needs to know of a state.
type Summary struct {
	Header *musterv1.SnapshotHeader
	Core   *musterv1.CoreRecord
	// Records is the number of all records, and Procs counts the members of worlds.
	Records, Procs uint32
	// LastEventMs is the Unix time of the newest event; 0 without one.
	LastEventMs int64
	// These are by name. The name of an ended world includes its generation.
	Worlds, Ended map[string]*World
	Hosts         map[string]*musterv1.HostRecord
	Identities    map[string]*musterv1.AccessRecord
	Teams         map[string]*musterv1.TeamRecord
	Jobs          map[string]*Job
	// Uploads is the number of archives, of which a file has only the records.
	Uploads uint32
	// UsageDays is the number of days for which usage is recorded.
	UsageDays uint32
	// PastJobs is the number of records in the history.
	PastJobs uint32

	needs      Needs
	worldsOf   map[uint64][]*World // the living ones, by the generation of their job
	past       map[uint64]pastJob  // the history, by generation
	sealedWith map[string]string   // the fingerprint of each environment's secret, by its id
	usageDay   uint32              // of the latest record of usage; they are sorted by day
	detached   members
	hostNames  map[uint32]string // by number
	buffer     []byte            // reused by addMember
}

// World is a world with its members.
type World struct {
	*musterv1.WorldRecord
	members members
	runs    []run    // of the ranks that hosts run or will run
	joined  []uint32 // the ranks of living processes that no host runs
}

// Procs returns the number of members.
func (w *World) Procs() uint32 { return uint32(len(w.members)) }

// Status returns the status as the command line shows it.
func (w *World) Status() string { return fsm.StatusName(w.GetCondition().GetStatus()) }

// members has a hash for each member, which takes less memory than its record.
type members map[id.Seat]uint64

var seed = maphash.MakeSeed()

// Read checks a whole state file as a server would. Its errors name the offset of the fault. If
// visit is not nil, it receives the header and then each record.
func Read(r io.Reader, visit func(proto.Message) error) (*Summary, error) {
	return read(r, visit, func(file *fsm.FileReader, add func([]byte) error) error {
		_, err := file.Decode(add)
		return err
	})
}

// ReadRestorable is like Read, but also fails for a file that every cluster would refuse.
func ReadRestorable(r io.Reader) (*Summary, error) {
	return read(r, nil, func(file *fsm.FileReader, add func([]byte) error) error {
		if err := file.CheckRestoreHeader(); err != nil {
			return err
		}
		return file.CheckRestore(fsm.MaxRestoreBytes, add)
	})
}

// checkFunc checks the records of a file, and calls add with each.
type checkFunc func(file *fsm.FileReader, add func(body []byte) error) error

func read(r io.Reader, visit func(proto.Message) error, check checkFunc) (*Summary, error) {
	if visit == nil {
		visit = func(proto.Message) error { return nil }
	}
	file, err := fsm.NewFileReader(r)
	if err != nil {
		return nil, fmt.Errorf("at offset 0: %w", err)
	}
	s := &Summary{
		Header: file.Header(), Worlds: map[string]*World{}, Ended: map[string]*World{},
		Hosts: map[string]*musterv1.HostRecord{}, Identities: map[string]*musterv1.AccessRecord{},
		detached: members{}, hostNames: map[uint32]string{}, sealedWith: map[string]string{},
		Teams: map[string]*musterv1.TeamRecord{}, Jobs: map[string]*Job{}, past: map[uint64]pastJob{}, worldsOf: map[uint64][]*World{},
	}
	if err := visit(s.Header); err != nil {
		return nil, err
	}
	err = check(file, func(body []byte) error {
		record := &musterv1.Record{}
		if err := proto.Unmarshal(body, record); err != nil {
			return err
		}
		if err := visit(record); err != nil {
			return err
		}
		s.add(record)
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("at offset %d: %w", file.Offset(), err)
	}
	return s, nil
}

func (s *Summary) add(record *musterv1.Record) {
	s.Records++
	s.needs.add(record)
	switch r := record.Body.(type) {
	case *musterv1.Record_Core:
		s.Core = r.Core
	case *musterv1.Record_World:
		w := &World{WorldRecord: r.World, members: members{}}
		s.Worlds[w.World] = w
		if w.Replica != nil {
			s.worldsOf[w.Replica.Generation] = append(s.worldsOf[w.Replica.Generation], w)
		}
	case *musterv1.Record_Ended:
		s.Ended[fmt.Sprintf("%s (generation %d)", r.Ended.World, r.Ended.Generation)] = &World{WorldRecord: r.Ended}
	case *musterv1.Record_Proc:
		if w := s.Worlds[r.Proc.GetProc().GetWorld()]; w != nil {
			s.Procs++
			w.addProc(r.Proc)
			s.addMember(w.members, r.Proc)
		} else { // It is the proc of a host, and its rank is the host's number.
			s.hostNames[r.Proc.GetProc().GetRank()] = r.Proc.Machine
		}
	case *musterv1.Record_Detached:
		s.addMember(s.detached, r.Detached)
	case *musterv1.Record_Host:
		s.Hosts[s.hostNames[r.Host.Number]] = r.Host
	case *musterv1.Record_Access:
		s.Identities[r.Access.Name] = r.Access
	case *musterv1.Record_Team:
		s.Teams[r.Team.Team] = r.Team
	case *musterv1.Record_Environment:
		s.sealedWith[string(r.Environment.Id)] = r.Environment.Fingerprint
	case *musterv1.Record_Job:
		s.Jobs[r.Job.Spec.Job] = &Job{JobRecord: r.Job}
	case *musterv1.Record_JobOutcomes:
		s.Jobs[r.JobOutcomes.Job].add(r.JobOutcomes)
	case *musterv1.Record_PastJob:
		s.PastJobs++
		s.addPast(r.PastJob)
	case *musterv1.Record_Archive:
		s.Uploads++
	case *musterv1.Record_Usage:
		if s.UsageDays == 0 || r.Usage.Day != s.usageDay {
			s.UsageDays++
			s.usageDay = r.Usage.Day
		}
	case *musterv1.Record_Event:
		s.LastEventMs = r.Event.WallMs
	}
}

// addMember stores a hash of p. It first clears the fields that change while a member merely runs.
func (s *Summary) addMember(to members, p *musterv1.ProcRecord) {
	p.LastReportNs = 0
	p.Progress = nil
	p.Greeted = false
	p.HighestOrder = 0
	s.buffer, _ = proto.MarshalOptions{Deterministic: true}.MarshalAppend(s.buffer[:0], p) // cannot fail: p was just decoded
	to[id.SeatOf(p.Proc)] = maphash.Bytes(seed, s.buffer)
}
