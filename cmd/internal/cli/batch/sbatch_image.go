package batch

import (
	"cmp"
	"io"

	"muster/cmd/internal/cli/specflags"
	"muster/cmd/internal/slurm"
	musterv1 "muster/proto/muster/v1"
)

// imageFlags translates the --container-* options of Slurm's plugin Pyxis to flags of submit.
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
	for _, mount := range c.Mounts {
		words = append(words, "--mount="+mount)
	}
	return words, nil
}

func (s *submission) checkWithoutImage() error {
	if setting, isGiven := s.given.Last("container-name"); isGiven {
		return setting.Errorf("no container outlasts its job: add --container-image")
	}
	if s.batch.Container.HasDetails() {
		s.notef("warning: without --container-image, the options --container-* apply only to steps that have an image")
	}
	return nil
}

// setStepMounts makes all mounts of the job, also from #MUSTER lines, the default for its steps.
func (s *submission) setStepMounts(image *musterv1.Image) {
	if image == nil {
		return
	}
	c := &s.batch.Container
	c.Mounts = nil
	for _, m := range image.Mounts {
		c.AddMount(m.Source, cmp.Or(m.Target, m.Source), m.ReadOnly)
	}
}
