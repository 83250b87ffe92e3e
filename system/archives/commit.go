package archives

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/system"
)

const (
	// maxCommits bounds the records that are proposed at once.
	maxCommits = 64
	// queryTimeout is how long a server may take to list its copies.
	queryTimeout = 1500 * time.Millisecond
)

// Commit completes an upload that the server source has received. It waits until a majority of the
// voters has it, and then records it. Only the leader calls it.
func (s *Service) Commit(ctx context.Context, uploader *musterv1.Caller, a *musterv1.Archive, source string) error {
	var refusal *musterv1.Refusal
	if s.cfg.Read(func(st *fsm.State) { refusal = st.AdmitArchive(uploader, a) }); refusal != nil {
		return system.Refused{Refusal: refusal}
	}
	_, voters := s.servers()
	err := s.awaitMajority(ctx, voters, CopyTimeout, func(ctx context.Context, server string) error {
		if server == s.cfg.Name {
			return s.Copy(ctx, a, source)
		}
		return s.peers.Copy(ctx, server, a, source)
	})
	if err != nil {
		return err
	}
	return s.record(ctx, uploader, a, voters)
}

// Renew reports whether a majority of the voters has an archive that the caller has uploaded
// before. If so, it stays for another day. Only the leader calls it.
func (s *Service) Renew(ctx context.Context, caller *musterv1.Caller, a *musterv1.Archive) (bool, error) {
	_, voters := s.servers()
	err := s.awaitMajority(ctx, voters, queryTimeout, func(ctx context.Context, server string) error {
		held, err := s.heldBy(ctx, server, a)
		if err == nil && len(held) == 0 {
			return fmt.Errorf("server %s has no copy", server)
		}
		return err
	})
	if err != nil {
		return false, ctx.Err() // another upload mends it
	}
	return true, s.record(ctx, caller, a, voters)
}

// record proposes the record of an archive that a majority of these voters has.
func (s *Service) record(ctx context.Context, uploader *musterv1.Caller, a *musterv1.Archive, voters []string) error {
	if err := s.changing.Acquire(ctx, 1); err != nil {
		return err
	}
	defer s.changing.Release(1)
	if _, now := s.servers(); !slices.Equal(now, voters) {
		return refuse(musterv1.Reason_REASON_DROPPED, "the set of servers changed during the upload: try again")
	}
	keep := &musterv1.Command_KeepArchive{KeepArchive: &musterv1.KeepArchive{Archive: a}}
	out, err := s.cfg.Propose(ctx, &musterv1.Command{Body: keep, Caller: uploader})
	if refusal := out.GetRefusal(); refusal != nil {
		return system.Refused{Refusal: refusal}
	}
	return err
}

// awaitMajority calls all voters at once, and returns when a majority has succeeded or no longer
// can. The other calls go on until the timeout.
func (s *Service) awaitMajority(ctx context.Context, voters []string, timeout time.Duration, call func(context.Context, string) error) error {
	results := make(chan error, len(voters))
	for _, server := range voters {
		started := s.start(func() {
			ctx, cancel := context.WithTimeout(s.ctx, timeout)
			defer cancel()
			results <- call(ctx, server)
		})
		if !started {
			return s.errStopping()
		}
	}
	reason, needed := musterv1.Reason_REASON_NOT_SERVING, majorityOf(voters)
	var problems []string
	for succeeded := 0; len(voters)-len(problems) >= needed; {
		select {
		case err := <-results:
			if err != nil {
				problems = append(problems, err.Error())
			} else if succeeded++; succeeded == needed {
				return nil
			}
			if reasonOf(err) == musterv1.Reason_REASON_DISK {
				reason = musterv1.Reason_REASON_DISK
			}
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	return refuse(reason, "%s", fsm.Clip("the upload did not reach a majority of the servers: "+strings.Join(problems, "; ")))
}

func majorityOf(voters []string) int { return len(voters)/2 + 1 }

func (s *Service) heldBy(ctx context.Context, server string, a *musterv1.Archive) ([]Hash, error) {
	if server == s.cfg.Name {
		return s.Held(a)
	}
	return s.peers.Held(ctx, server, a)
}
