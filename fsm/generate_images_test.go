package fsm_test

import musterv1 "muster/proto/muster/v1"

// askForImage may give an image to the program of a world or role.
func (g *generator) askForImage(spec *musterv1.WorldSpec) {
	if spec.Exec != nil && g.users != nil && g.drawsNewRule(5) {
		spec.Exec.Image = options{"image": "lab/train", "mount": "/data"}.image()
	}
}

// pull returns what a host reports about a run that waits for its image; nil if nothing. percent is
// a random number below 100.
func (g *generator) pull(p *musterv1.ProcView, percent int) *musterv1.Answer {
	order := p.Assignment.Order
	switch {
	case p.Assignment.ImageWait == musterv1.Assignment_IMAGE_WAIT_FETCHED:
		return nil
	case percent < 10:
		return exited(p.Proc, order, &musterv1.Exit{
			Code: 127, Failure: "image lab/train: no pull", RegistryFailed: percent < 6, Unwell: percent == 9,
		})
	case percent < 70:
		return fetched(g.State.HostOf(p.Proc), p.Proc, order)
	}
	return nil
}
