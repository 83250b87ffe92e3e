package client

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"syscall"

	musterv1 "muster/proto/muster/v1"
)

// ErrUnfit says that a host cannot run what the cluster gave it, but another host may. The cluster
// cordons the host.
var ErrUnfit = errors.New("the check of the host failed")

// ErrUnwell says that a host cannot start a program for a reason of its own that may pass, such as
// a full disk. The host is set aside until Member.SetUnwell is called with nil.
var ErrUnwell = errors.New("the host cannot start programs")

// ErrNoUser says that a host cannot run programs as the Unix user of a world. That world gets
// another host, and this one stays open for other worlds.
var ErrNoUser = errors.New("the host lacks the Unix user")

// ErrHostIsLate says that a machine has just started, and still lacks the Unix user or a directory
// of a world. That world waits or gets another host, and this one stays open for other worlds. Use
// it only for an order with AcceptsLateHost.
var ErrHostIsLate = errors.New("the host is not ready for the world yet")

// ErrRegistry says that the registry of an image keeps failing. That is neither the fault of the
// program nor of the host. A world with a restart policy tries again, and uses no restart.
var ErrRegistry = errors.New("the registry keeps failing")

// SetUnwell tells the cluster why this host cannot start programs, or with nil that it can. The
// host gets no new ranks meanwhile. It does not block, and has no effect on other members.
func (m *Member) SetUnwell(why error) {
	if h := m.host; h != nil {
		h.mu.Lock()
		defer h.mu.Unlock()
		h.setUnwell(why)
	}
}

// Unwell returns why this host is set aside; nil if it is not.
func (m *Member) Unwell() error {
	if m.host == nil {
		return nil
	}
	m.host.mu.Lock()
	defer m.host.mu.Unlock()
	return m.host.unwell
}

// setUnwell keeps the first reason, since each change costs a new session. h.mu must be held.
func (h *hosting) setUnwell(why error) {
	if (why == nil) != (h.unwell == nil) {
		h.unwell = why
		h.dropOrders() // the next hello has the change
	}
}

// CannotStart reports that the program was not started. err counts as one of HostHandler.Accept.
func (r *Rank) CannotStart(err error) {
	r.host.mu.Lock()
	defer r.host.mu.Unlock()
	r.host.exited(r, r.host.refusal(r, err))
}

// couldNotStart is the exit code that shells use for a program that cannot be run.
const couldNotStart = 127

// refusal returns the exit of a run that is not started. h.mu must be held.
func (h *hosting) refusal(r *Rank, err error) *musterv1.Exit {
	exit := &musterv1.Exit{Code: couldNotStart, Failure: err.Error(), Unfit: errors.Is(err, ErrUnfit), NoUser: errors.Is(err, ErrNoUser)}
	exit.HostIsLate = errors.Is(err, ErrHostIsLate)
	exit.RegistryFailed = errors.Is(err, ErrRegistry)
	if errors.Is(err, ErrUnwell) {
		h.setUnwell(publicReason(r.Order, err))
		exit.Unwell, exit.Unfit = true, false
	}
	return exit
}

// beforeChecks returns the highest of the accepted orders that may be confirmed. One that waits for
// its check is not, so that another host gets the rank if this one is lost meanwhile. Nor is the
// stop of a run that is starting. Later orders are carried out all the same.
func (h *hosting) beforeChecks(highest uint64) uint64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, r := range h.runs {
		if r.delaysConfirmation() && r.exit == nil {
			highest = min(highest, r.Number-1)
		}
		if stop, found := h.stops[r.Number]; found && r.isStarting() {
			highest = min(highest, stop.order-1)
		}
	}
	return highest
}

func (h *hosting) needsCheck(r *Rank) bool { return h.isChecked(r) || h.needsFetch(r) }

func (h *hosting) isChecked(r *Rank) bool {
	cfg := &h.member.cfg
	return cfg.Check != nil && (cfg.NeedsCheck == nil || cfg.NeedsCheck(r.Order))
}

func (h *hosting) needsFetch(r *Rank) bool {
	return h.member.cfg.Fetch != nil && (r.Order.GetUpload() != nil || r.hasImage())
}

// checkFirst begins the check and the fetch of a run, unless it has had them, and reports whether
// the run waits for them.
func (h *hosting) checkFirst(r *Rank) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	if !r.unchecked || r.endFetch != nil || r.exit != nil {
		return r.unchecked
	}
	m := h.member
	fetching, cancel := context.WithCancel(m.ctx)
	r.endFetch = &cancel
	m.handlers.Go(func() {
		defer cancel()
		var err error
		if h.isChecked(r) {
			err = m.cfg.Check(m.ctx, r) // other ranks may share its result
		}
		if err == nil && h.needsFetch(r) {
			err = m.cfg.Fetch(fetching, r)
		}
		h.mu.Lock()
		defer h.mu.Unlock()
		if r.unchecked = false; err != nil {
			r.refused = h.refusal(r, err)
		}
		r.portDue = r.masterPort() != 0
		h.poke() // its order can be confirmed now
		h.push(func() { h.begin(r) })
	})
	return true
}

// publicReason returns why a start has set the host aside. All readers of the host see that, so it
// must not name the files of a job that is closed to them.
func publicReason(order *musterv1.SpawnOrder, err error) error {
	var errno syscall.Errno
	switch isPersonal := order.GetUnixUser() != "" || order.GetEnvironment() != nil; {
	case order.GetPrivate():
		return fmt.Errorf("%w: the start of a private job has failed; see the log of its agent", ErrUnwell)
	case !isPersonal:
		return err
	case !errors.As(err, &errno): // such as the text of a keeper, which names the program
		return fmt.Errorf("%w: the start of a job has failed; see the log of its agent", ErrUnwell)
	case errors.As(err, new(*fs.PathError)):
		return fmt.Errorf("%w: %w; see the log of its agent", ErrUnwell, errno)
	}
	return err
}
