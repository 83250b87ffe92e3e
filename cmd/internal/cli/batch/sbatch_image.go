package batch

import (
	"cmp"
	"io"
	"slices"

	"muster/cmd/internal/cli/specflags"
	"muster/cmd/internal/slurm"
	musterv1 "muster/proto/muster/v1"
)

// imageFlags reads the options --container-* of Pyxis, and returns the flag of submit for an image.
// musterLines has the flags in the script's #MUSTER lines, which may also name an image.
func (s *submission) imageFlags(musterLines []string) (words []string, _ error) {
	c, notes, err := slurm.ReadContainer(s.given, s.batch.SubmitDir)
	if err != nil {
		return nil, err
	}
	s.batch.Container = c
	for _, note := range notes {
		s.notef("warning: %s", note)
	}
	_, cmd, _ := parseAsSubmit(musterLines, io.Discard)
	inMusterLine := specflags.HasImage(cmd)
	switch {
	case c.Image != "" && inMusterLine:
		setting, _ := s.given.Last("container-image")
		return nil, setting.Errorf("the script also has '#MUSTER --image': omit one of them")
	case c.Image != "":
		words = []string{"--image=" + c.Image}
	case !inMusterLine:
		return nil, s.checkWithoutImage()
	}
	return words, nil
}

func (s *submission) checkWithoutImage() error {
	if setting, isGiven := s.given.Last("container-name"); isGiven {
		return setting.Errorf("containers do not persist between jobs: add --container-image")
	}
	if s.batch.Container.HasDetails() {
		s.notef("warning: without --container-image, the options --container-* apply only to steps that have an image")
	}
	return nil
}

// completeMounts adds --container-mounts to an image with the mounts of #MUSTER lines, and makes
// them all the default for steps. The flag --mount would split a path at its colons and commas.
// It does the same for --container-writable.
func (s *submission) completeMounts(image *musterv1.Image) {
	if image == nil {
		return
	}
	c := &s.batch.Container
	c.Writable = c.Writable || image.Writable
	image.Writable = c.Writable
	targets := map[string]bool{}
	for _, m := range image.Mounts {
		targets[cmp.Or(m.Target, m.Source)] = true
	}
	for _, text := range slices.Backward(c.Mounts) {
		source, target, isReadOnly := slurm.SplitMount(text)
		if !targets[target] { // the last mount of a target counts
			targets[target] = true
			image.Mounts = slices.Insert(image.Mounts, 0, &musterv1.Mount{Source: source, Target: target, ReadOnly: isReadOnly})
		}
	}
	c.Mounts = nil
	for _, m := range image.Mounts {
		c.AddMount(m.Source, cmp.Or(m.Target, m.Source), m.ReadOnly)
	}
}
