package keeper

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// A guest is a command that runs beside a program, so it needs the program's Spec. No file stores
// the Spec, since it contains secrets. An agent that has adopted a keeper requests it from that
// keeper, through a separate FIFO. A long message on the FIFO of the news could be cut off, and the
// next agent would take that for the keeper's death.

// specTimeout is how long a keeper has to send its Spec.
const specTimeout = 5 * time.Second

// Beside returns the Spec for a guest of the program: it has the user, the directory, the
// variables, the limits, the control group, the container, the Pause and the Claim of the program,
// and none of its files and ports.
func (p *Program) Beside() (Spec, error) {
	spec, err := p.Spec()
	if err == nil {
		err = p.admitGuest()
	}
	if err != nil {
		return Spec{}, err
	}
	env := slices.DeleteFunc(slices.Clone(spec.Env), func(v string) bool {
		return v == p.mark || strings.HasPrefix(v, errorFileVariable+"=")
	})
	return Spec{
		Env: env, WorkingDirectory: spec.WorkingDirectory, SpareDirectory: spec.SpareDirectory, User: spec.User, Ulimits: spec.Ulimits,
		Group: spec.Group, Guest: true, Claim: spec.Claim, Container: spec.Container, Pause: spec.Pause,
	}, nil
}

// Pipes returns the agent's ends of the pipes of a guest. The guest runs while they are open, so an
// agent that replaces itself passes them to its successor, which calls Inherit.
func (p *Program) Pipes() (news, control *os.File) { return p.news, p.control }

// Inherit connects to a guest by its Pipes.
func Inherit(news, control *os.File, mark string) *Program {
	p := &Program{mark: mark, news: news, control: control, starter: &Starter{}}
	p.reportOOMKills()
	return p
}

// WaitOn waits for the end of a guest, and reads the keeper's statuses from news. news must include
// the lines that earlier agents have read.
func (p *Program) WaitOn(news io.Reader) (Status, error) { return p.wait(news, nil) }

// Spec returns the Spec that the keeper runs. The caller must not change the slices in it.
func (p *Program) Spec() (Spec, error) {
	p.asking.Lock()
	defer p.asking.Unlock()
	if p.spec == nil {
		spec, err := p.requestSpec()
		if err != nil {
			return Spec{}, err
		}
		p.spec = spec
	}
	return *p.spec, nil
}

// requestSpec returns the Spec of an adopted keeper.
func (p *Program) requestSpec() (*Spec, error) {
	path := filepath.Join(p.dir, specFile)
	_ = os.Remove(path) // it may have the rest of an earlier response
	if err := unix.Mkfifo(path, 0o600); err != nil {
		return nil, fmt.Errorf("make a FIFO for its keeper: %w", err)
	}
	defer os.Remove(path)
	fifo, err := os.OpenFile(path, os.O_RDWR, 0) // O_RDONLY would block until the keeper opens it
	if err != nil {
		return nil, err
	}
	defer fifo.Close()
	p.order(order{SendSpec: true})
	spec := &Spec{}
	err = fifo.SetReadDeadline(time.Now().Add(specTimeout))
	if err == nil {
		err = json.NewDecoder(fifo).Decode(spec)
	}
	if errors.Is(err, os.ErrDeadlineExceeded) {
		err = errors.New("its keeper does not respond; if an older release has started the rank, restart it")
	}
	return spec, err
}
