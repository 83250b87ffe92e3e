package fsm_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
)

func TestAgain_TakesOnlyTheLoginOfTheOwner(t *testing.T) { againWithLogins(t) }

func againWithLogins(t *testing.T) *submitter {
	s := newSubmitter(t)
	first := s.job("w", nil)
	first.Spec.Exec.Image = options{"image": "train"}.image()
	require.Nil(t, s.send("red", first).GetRefusal())
	again := func(caller *musterv1.Caller, image, login, fingerprint string) (isStored bool, _ musterv1.Reason) {
		s.stop("w")
		credentials := &musterv1.SecretVariable{Name: "MUSTER_IMAGE_CREDENTIALS", Sealed: []byte(login), Fingerprint: fingerprint}
		out := s.Apply(commandOf(caller, &musterv1.UpsertWorldRequest{
			Meta: s.meta(), Spec: &musterv1.WorldSpec{World: "w"}, Again: true,
			ImageLogins: []*musterv1.ImageLogin{{Image: image, Credentials: credentials}},
		}))[0]
		return s.copies(&musterv1.Environment{Sealed: credentials.Sealed}) > 0, out.GetRefusal().GetReason()
	}
	for _, test := range []struct {
		caller                    *musterv1.Caller
		image, login, fingerprint string
		isStored                  bool
		reason                    musterv1.Reason
	}{
		{s.teams["red"], "train", "a first login", "aaaa", true, 0},
		{s.teams["red"], "train", "a second login", "aaaa", true, 0},
		{s.teams["red"], "other", "for another image", "aaaa", false, 0},
		{s.teams["red"], "train", "under another secret", "bbbb", false, musterv1.Reason_REASON_DROPPED},
		{root, "train", "of an administrator", "aaaa", false, 0},
	} {
		isStored, reason := again(test.caller, test.image, test.login, test.fingerprint)
		require.Equal(t, test.reason, reason, test.login)
		require.Equal(t, test.isStored, isStored, test.login)
	}
	return s
}
