package form

import (
	"testing"

	musterv1 "muster/proto/muster/v1"
)

func TestCheck_Resume(t *testing.T) {
	type q = *musterv1.RestartRequest
	good := func() q {
		return &musterv1.RestartRequest{Meta: goodMeta(), World: "w", All: true, Resume: &musterv1.RestartRequest_Resume{}}
	}
	checkForms(t, good, []form[q]{
		{"fresh time", func(q q) { q.Resume.FreshTime = true }, "", ""},
		{"some ranks", func(q q) { q.All, q.Ranks = false, []uint32{0} }, "resume", "requires all"},
		{"another program", func(q q) { q.Exec = &musterv1.Exec{Program: "p"} }, "resume", "combined with exec"},
	})
}

func TestCheck_Requeue(t *testing.T) {
	type q = *musterv1.RestartRequest
	good := func() q { return &musterv1.RestartRequest{Meta: goodMeta(), World: "w", All: true, Requeue: true} }
	checkForms(t, good, []form[q]{
		{"some ranks", func(q q) { q.All, q.Ranks = false, []uint32{0} }, "requeue", "requires all"},
		{"another program", func(q q) { q.Exec = &musterv1.Exec{Program: "p"} }, "requeue", "combined with exec"},
		{"a resume", func(q q) { q.Resume = &musterv1.RestartRequest_Resume{} }, "requeue", "or resume"},
	})
}
