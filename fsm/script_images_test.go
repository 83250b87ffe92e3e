package fsm_test

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// Scripts have these words about images:
//
//	upsert w [image=NAME mount=PATH] · restart w all exec [image=NAME mount=PATH]
//	fetched w/0 [ORDER] [by=host:b] · exited w/0 [registry=failed]
//	fetched w by=host:b prefetch=ok|failed
//	pulls host:b          prints the images that a host is to prefetch
//	pulls w               prints the image, the used time, and what each rank waits for

func (o options) image() *musterv1.Image {
	if !o.has("image") {
		return nil
	}
	image := &musterv1.Image{Name: o["image"], Digest: fmt.Sprintf("sha256:%x", hashOf(o["image"]))}
	for _, path := range list(o["mount"]) {
		image.Mounts = append(image.Mounts, &musterv1.Mount{Source: path})
	}
	return image
}

func fetched(host, rank *musterv1.ProcRef, order uint64) *musterv1.Answer {
	confirm := &musterv1.Confirm{Proc: host, Fetched: []*musterv1.Confirm_Fetched{{Proc: rank, Order: order}}}
	return &musterv1.Answer{Body: &musterv1.Answer_Confirm{Confirm: confirm}}
}

func prefetched(host *musterv1.ProcRef, generation uint64, hasImage bool) *musterv1.Answer {
	confirm := &musterv1.Confirm{Proc: host, Prefetched: []*musterv1.Confirm_Prefetched{{Generation: generation, HasImage: hasImage}}}
	return &musterv1.Answer{Body: &musterv1.Answer_Confirm{Confirm: confirm}}
}

func (s *script) fetched(args []string, o options) *musterv1.Command {
	if o.has("prefetch") {
		return s.Answers(prefetched(s.ref(o["by"]), s.State.Record(fsm.AllRights(), args[0], 0).Generation, o["prefetch"] == "ok"))
	}
	rank := s.ref(args[0] + "@0")
	host := s.State.HostOf(rank)
	if o.has("by") {
		host = s.ref(o["by"])
	}
	return s.Answers(fetched(host, rank, s.order(args[0], strings.Join(args[1:], ""))))
}

func (s *script) pulls(world string) (text string) {
	if strings.HasPrefix(world, "host:") {
		for _, o := range s.State.Notices(s.ref(world)).GetPrefetch() {
			text += fmt.Sprintf("prefetch %s for %s\n", o.Exec.Image.Name, o.Proc.World)
		}
		return text
	}
	view, _ := s.State.View(&musterv1.ViewRequest{Worlds: []string{world}})
	for _, w := range view.GetWorlds() {
		exec := w.Spec.Exec
		text += fmt.Sprintf("%q in %s, mounts %d; attempt %d, restarts %d, used %v\n", exec.Program,
			exec.Image.GetName(), len(exec.Image.GetMounts()), w.Attempt, w.Restarts, time.Duration(w.TimeUsedNs))
		for _, p := range w.Procs {
			text += fmt.Sprintf("rank %d: %s\n", p.Proc.Rank, describeWait(s.State, p))
		}
	}
	return text
}

func describeWait(state *fsm.State, p *musterv1.ProcView) string {
	run := p.Assignment
	word := strings.TrimPrefix(run.ImageWait.String(), "IMAGE_WAIT_")
	switch {
	case run.Order == 0:
		return "no order"
	case run.State > musterv1.Assignment_STATE_ACCEPTED:
		word = strings.TrimPrefix(run.State.String(), "STATE_")
	case slices.Contains(state.Notices(state.HostOf(p.Proc)).GetReleased(), run.Order):
		word = "released"
	}
	return fmt.Sprintf("%s on %s, order %d", strings.ToLower(word), p.Machine, run.Order)
}
