package machine

import (
	"errors"
	"os"
	"path/filepath"

	"muster/cmd/internal/child/keeper"
)

// This file is the Launcher of the local machine. Its types adapt those of package keeper to the
// interfaces.

func (m *localMachine) Start(spec keeper.Spec, mark string, files *keeper.Files) (Program, error) {
	return m.asProgram(m.keepers.Start(spec, mark, files))
}

func (m *localMachine) Adopt(dir, mark string) (Program, error) {
	return m.asProgram(keeper.Adopt(dir, mark))
}

func (m *localMachine) Keepers() ReadyKeepers { return &m.keepers }
func (*localMachine) ProbeKeeper() error      { return keeper.Probe() }
func (*localMachine) MemoryIsShort() bool     { return keeper.MemoryIsShort() }

func (*localMachine) OpenLease(earlier keeper.LeaseID) (*keeper.Lease, keeper.LeaseID, error) {
	if earlier != (keeper.LeaseID{}) {
		if lease, err := keeper.AttachLease(earlier); err == nil {
			return lease, earlier, nil
		}
	}
	return keeper.NewLease()
}

// MakeKeeperDir also creates an empty file for the agent, so that a start only has to fill it.
func (*localMachine) MakeKeeperDir(dir, callersFile string) error {
	return errors.Join(keeper.MakeDir(dir), os.WriteFile(filepath.Join(dir, callersFile), nil, 0o600))
}

func (*localMachine) ResetKeeperDir(dir, callersFile string) bool {
	return keeper.ResetDir(dir, callersFile)
}

func (*localMachine) Find(except []Program) (all []Stray) {
	for _, found := range keeper.Find(localPrograms(except)) {
		all = append(all, localStray{found})
	}
	return all
}

type localStray struct{ keeper.Found }

func (s localStray) Describe() keeper.Found { return s.Found }

// localPrograms unwraps programs to their keeper.Program. It skips those of another Machine.
func localPrograms(programs []Program) (local []*keeper.Program) {
	for _, p := range programs {
		if one, ok := p.(localProgram); ok {
			local = append(local, one.Program)
		}
	}
	return local
}

// Processes returns the pids of each program, parents first. Simulated programs have no pids.
func Processes(programs ...Program) [][]int {
	if local := localPrograms(programs); local != nil {
		return keeper.Processes(local)
	}
	return make([][]int, len(programs))
}

type localProgram struct {
	*keeper.Program
	machine *localMachine
}

func (m *localMachine) asProgram(p *keeper.Program, err error) (Program, error) {
	if err != nil {
		return nil, err
	}
	return localProgram{p, m}, nil
}

func (p localProgram) Journal() (Journal, error) {
	file, err := p.Program.Journal()
	if file == nil { // err is nil too if the program has no journal yet
		return nil, err
	}
	return localJournal{file, p}, nil
}

type localJournal struct {
	*os.File
	program localProgram
}

func (j localJournal) Park(hook []byte, mark string, group *keeper.Group, withheld []string) (Parked, error) {
	parked, err := j.program.Park(j.File, hook, mark, group, withheld)
	if err != nil {
		return nil, err
	}
	return localParked{parked, j.program.machine}, nil
}

type localParked struct {
	*keeper.Parked
	machine *localMachine
}

func (p localParked) Wake(spec keeper.Spec, mark string, files *keeper.Files) (Program, error) {
	return p.machine.asProgram(p.machine.keepers.Wake(p.Parked, spec, mark, files))
}
