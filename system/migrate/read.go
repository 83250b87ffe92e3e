package migrate

import (
	"errors"
	"fmt"
	"io"

	"google.golang.org/protobuf/proto"

	"muster/fsm"
	"muster/proto/earlier"
	musterv1 "muster/proto/muster/v1"
)

// read reads a whole file. Its frames and checksums are the same in all releases.
func read(r io.Reader, maxBytes int64) (*state, error) {
	file, err := fsm.NewFileReader(r)
	if err != nil {
		return nil, err
	}
	s := &state{header: file.Header(), byName: map[string]*world{}, targets: map[uint64][]*musterv1.StopTarget{}}
	for file.Offset() <= maxBytes {
		body, err := file.Next()
		if err == io.EOF {
			return s, s.checkTargets()
		}
		if err != nil {
			return nil, fmt.Errorf("at offset %d: %w", file.Offset(), err)
		}
		record, err := earlier.DecodeRecord(body)
		if err == nil {
			err = s.add(record)
		}
		if err != nil {
			return nil, fmt.Errorf("at offset %d: %w: %w", file.Offset(), fsm.ErrStateFile, err)
		}
	}
	return nil, fmt.Errorf("%w: too large: at most %d MiB can be converted here", fsm.ErrStateFile, maxBytes>>20)
}

var errIncomplete = errors.New("a record is incomplete or out of place")

// add checks only what the conversion relies on, since the result is checked as any other file.
func (s *state) add(record *musterv1.Record) error {
	if (s.core == nil) != (record.GetCore() != nil) {
		return errIncomplete
	}
	switch r := record.GetBody().(type) {
	case *musterv1.Record_Core:
		if s.core = r.Core; r.Core.GetSettings().GetTimeouts() == nil {
			return errIncomplete
		}
	case *musterv1.Record_Node:
		s.nodes = append(s.nodes, r.Node)
	case *musterv1.Record_World:
		if !isComplete(r.World) || s.byName[r.World.World] != nil {
			return errIncomplete
		}
		w := &world{WorldRecord: r.World}
		s.worlds, s.byName[w.World] = append(s.worlds, w), w
	case *musterv1.Record_Proc:
		w := s.byName[r.Proc.GetProc().GetWorld()]
		if w == nil || r.Proc.Timeouts == nil {
			return errIncomplete
		}
		w.add(r.Proc)
	case *musterv1.Record_Detached:
		if s.detached = append(s.detached, r.Detached); r.Detached.Timeouts == nil {
			return errIncomplete
		}
	case *musterv1.Record_Stop:
		s.stops = append(s.stops, r.Stop)
	case *musterv1.Record_StopTarget:
		s.targets[r.StopTarget.Operation] = append(s.targets[r.StopTarget.Operation], r.StopTarget)
	case *musterv1.Record_Ended:
		if s.ended = append(s.ended, r.Ended); !isComplete(r.Ended) {
			return errIncomplete
		}
	case *musterv1.Record_Event:
		s.events = append(s.events, r.Event)
	}
	return nil
}

func isComplete(w *musterv1.WorldRecord) bool {
	return w.World != "" && w.Condition != nil && w.Timeouts != nil
}

func (w *world) add(member *musterv1.ProcRecord) {
	if proto.Equal(member.Timeouts, w.Timeouts) {
		member.Timeouts = w.Timeouts // share the memory
	}
	if member.Proc.Role == musterv1.Role_ROLE_HOST {
		w.hosts = append(w.hosts, member)
	} else {
		w.procs = append(w.procs, member)
	}
}

// checkTargets finds targets that the result would silently omit.
func (s *state) checkTargets() error {
	found := 0
	for _, op := range s.stops {
		if s.targets[op.Operation] != nil {
			found++
		}
	}
	if found != len(s.targets) {
		return fmt.Errorf("%w: a target of a stop that is not in the file", fsm.ErrStateFile)
	}
	return nil
}
