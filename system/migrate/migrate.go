package migrate

import (
	"bytes"
	"fmt"
	"io"

	"muster/fsm"
	"muster/proto/earlier"
	musterv1 "muster/proto/muster/v1"
)

// Report describes the effects of a conversion that an operator must know.
type Report struct {
	// Ended names the worlds that end because their programs cannot be taken over.
	Ended []string
	// Waiting names the worlds whose programs were never started. They wait for hosts.
	Waiting []string
	// Hosts counts the hosts, all of which are expired now.
	Hosts uint32
	// Members counts the live members that joined by themselves. They must join again.
	Members uint32
	// Changes describes each other loss or change of a value.
	Changes []string
}

// Open returns a state file in the present format, from the present position of r. The report is
// nil unless the file is one of the earlier release. Such a file is converted in memory, and may
// have at most maxBytes. The result is an io.Seeker if r can seek.
func Open(r io.Reader, maxBytes int64) (io.Reader, *Report, error) {
	head, r, err := peek(r)
	if err != nil || !earlier.IsStateFile(head) {
		return r, nil, err
	}
	var file []byte
	s, err := read(r, maxBytes)
	if err == nil {
		file, err = s.convert()
	}
	if err != nil {
		return nil, nil, fmt.Errorf("convert a file of the earlier release %s: %w (runbook: migrate.md)", earlier.Release, err)
	}
	return bytes.NewReader(file), &s.report, nil
}

// peek returns the first bytes of r, and a reader that begins with them again.
func peek(r io.Reader) (head []byte, again io.Reader, err error) {
	if head, err = io.ReadAll(io.LimitReader(r, earlier.HeadBytes)); err != nil {
		return nil, nil, fmt.Errorf("%w: cut off: %w", fsm.ErrStateFile, err)
	}
	if seeker, ok := r.(io.Seeker); ok { // a pipe is an *os.File, too, but cannot seek
		if _, err := seeker.Seek(-int64(len(head)), io.SeekCurrent); err == nil {
			return head, r, nil
		}
	}
	if len(head) < earlier.HeadBytes { // a stream may block if it is read after its end
		return head, bytes.NewReader(head), nil
	}
	return head, io.MultiReader(bytes.NewReader(head), r), nil
}

// state is a state during its conversion.
type state struct {
	header   *musterv1.SnapshotHeader
	core     *musterv1.CoreRecord
	nodes    []*musterv1.NodeRecord
	worlds   []*world // living ones, by name
	byName   map[string]*world
	ended    []*musterv1.WorldRecord
	detached []*musterv1.ProcRecord
	stops    []*musterv1.StopRecord
	targets  map[uint64][]*musterv1.StopTarget // by operation
	events   []*musterv1.Event
	hosts    []*host // by number
	outcomes []*musterv1.EndedRanks

	packer fsm.OutcomePacker
	report Report
}

// world is a living world with its members, by rank.
type world struct {
	*musterv1.WorldRecord
	procs, hosts []*musterv1.ProcRecord
	reserved     bool // a host of the pool is reserved for it
}

// convert returns the new file, which it has checked as a server would.
func (s *state) convert() ([]byte, error) {
	s.convertCore()
	s.fitLimits()
	s.poolHosts()
	s.convertWorlds()
	s.convertStops()
	s.convertEvents()
	var file bytes.Buffer
	if err := fsm.WriteFile(&file, s.header, s.records); err != nil {
		return nil, fmt.Errorf("%w: %w", fsm.ErrStateFile, err)
	}
	_, err := fsm.Decode(bytes.NewReader(file.Bytes()))
	return file.Bytes(), err
}

// convertCore adapts what exists once. The versions of the rules began at 1 again after the earlier
// release.
func (s *state) convertCore() {
	s.core.MachineVersion = 1
	for _, n := range s.nodes {
		n.MachineVersion = 1
	}
	s.core.LastRequestDropped = s.core.Number
	if len(s.events) > 0 { // the file has no other record of the wall clock
		last := s.events[len(s.events)-1]
		s.core.WallMs = last.WallMs + (s.core.ClockNs-last.ClockNs)/1e6
	}
}

// draw returns the next number of the state.
func (s *state) draw() uint64 {
	s.core.Number++
	s.header.Number = s.core.Number
	return s.core.Number
}

func (s *state) noteChange(format string, args ...any) {
	s.report.Changes = append(s.report.Changes, fmt.Sprintf(format, args...))
}
