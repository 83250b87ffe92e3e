package keeper

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"muster/cmd/internal/sys/proc"
)

// Parked is an agent's handle on a parked process. It ends with Starter.Wake or Discard.
type Parked struct {
	keeper *idle
	mark   string
	group  *Group
	status atomic.Pointer[ParkedStatus]
}

// Standby returns how the program has started; nil before that, or if its Spec has no Standby.
func (p *Program) Standby() *StandbyStatus { return p.standby.Load() }

// Group returns nil if the program has no control group of its own.
func (p *Program) Group() *Group { return p.group }

// Journal opens the file in which the program states that it can be parked. It returns nil while
// the program has not done so.
func (p *Program) Journal() (*os.File, error) {
	status := p.Standby()
	if status == nil || status.Journal == 0 {
		return nil, nil
	}
	link := fmt.Sprintf("/proc/%d/fd/%d", p.keeper.Load(), status.Journal)
	isJournal := func(link string) bool {
		target, _ := os.Readlink(link)
		return target == "/memfd:"+journalName(tagOf(p.mark))+removedSuffix
	}
	if !isJournal(link) {
		return nil, errors.New("cannot read the files of its keeper in /proc")
	}
	file, err := os.OpenFile(link, os.O_RDWR|os.O_APPEND|unix.O_NONBLOCK, 0)
	if err != nil {
		return nil, err
	}
	// The name is checked again, since the keeper may have reused the descriptor before the open.
	info, err := file.Stat()
	if err != nil || info.Size() == 0 || !isJournal(fmt.Sprint("/proc/self/fd/", file.Fd())) {
		return nil, errors.Join(err, file.Close())
	}
	return file, nil
}

// Park starts a second process of the program, and passes it the result of Journal. The process
// gets its own mark and group, and lacks the variables that withheld names. hook is the archive
// with the Python code that parks it, and may be newer than the program's.
func (p *Program) Park(journal *os.File, hook []byte, mark string, group *Group, withheld []string) (*Parked, error) {
	rank, err := p.Spec()
	if err != nil {
		return nil, err
	}
	env := slices.DeleteFunc(slices.Clone(rank.Env), func(v string) bool {
		name, _, _ := strings.Cut(v, "=")
		return v == p.mark || name == errorFileVariable || slices.Contains(withheld, name)
	})
	text, err := encodeSpec(Spec{
		Program: rank.Program, Args: rank.Args, WorkingDirectory: rank.WorkingDirectory,
		User: rank.User, Ulimits: rank.Ulimits, TimerSlack: rank.TimerSlack, Container: rank.Container,

		Env:     append(env, mark), // the keeper expects the mark last
		Tag:     tagOf(mark),
		Group:   group,
		Standby: &Standby{Hook: hook, Beside: &p.Standby().Stamp},
	})
	if err != nil {
		return nil, err
	}
	news, theirs, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	defer theirs.Close()
	k, err := newIdle()
	if err != nil {
		return nil, errors.Join(err, news.Close())
	}
	parked := &Parked{keeper: k, mark: mark, group: group}
	parked.status.Store(&ParkedStatus{})
	_ = k.run(text, []*os.File{theirs, journal}) // a keeper that has failed closes the news
	go parked.follow(news)
	return parked, nil
}

// follow stores each status that the keeper reports, until the process has ended.
func (p *Parked) follow(news *os.File) {
	defer news.Close()
	for lines := json.NewDecoder(news); !p.Status().Ended; {
		status := &ParkedStatus{}
		if lines.Decode(status) != nil {
			status = &ParkedStatus{Ended: true, Note: Gone}
		}
		p.status.Store(status)
	}
}

// Status returns the latest status of the process.
func (p *Parked) Status() ParkedStatus { return *p.status.Load() }

// Memory returns the Usage.Memory of the process and its descendants.
func (p *Parked) Memory() uint64 { return usageOf(p.group, p.Status().Keeper).Memory }

// Discard ends the process, and waits for that.
func (p *Parked) Discard() {
	if isClosed(p.keeper.ended) {
		killMarked(p.mark) // its keeper was killed
	}
	_ = p.keeper.socket.Close()
	select {
	case <-p.keeper.ended:
	case <-time.After(proc.KillTimeout):
	}
	p.group.Remove()
}

// Wake starts a run with the keeper and the group of a parked process. The keeper wakes that
// process if possible, and otherwise starts the program anew. spec must have a Standby.
func (s *Starter) Wake(p *Parked, spec Spec, mark string, files *Files) (*Program, error) {
	standby := *spec.Standby
	standby.Cold = Gone // only applies if the parked keeper was killed, and another one gets the Spec
	spec.Standby, spec.Group = &standby, p.group
	program, err := s.start(p.keeper, spec, mark, files)
	if err != nil {
		go p.Discard()
	}
	return program, err
}
