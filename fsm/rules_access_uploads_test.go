package fsm_test

import (
	"bytes"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"muster/fsm"
	"muster/fsm/fsmtest"
	musterv1 "muster/proto/muster/v1"
)

// uploading is a secured cluster with operators of the teams red and blue, and a second one of red.
type uploading struct {
	*fsmtest.Machine
	t               *testing.T
	red, mate, blue *musterv1.Caller
	requests        int
}

func newUploading(t *testing.T, settings *musterv1.Settings) *uploading {
	m, callers := secured(settings, "red", "blue")
	u := &uploading{Machine: m, t: t, red: callers["red"], blue: callers["blue"]}
	u.must(root, &musterv1.InviteRequest{
		Meta: u.meta(), Name: "mate", TokenHash: hashOf("mate"), Grant: &musterv1.Grant{Role: musterv1.Grant_ROLE_OPERATOR, Team: "red"},
	})
	u.mate = m.State.Identify(hashOf("mate"))
	return u
}

func (u *uploading) meta() *musterv1.RequestMeta {
	u.requests++
	return &musterv1.RequestMeta{Id: fmt.Appendf(nil, "%16d", u.requests)}
}

func (u *uploading) try(as *musterv1.Caller, q proto.Message) *musterv1.Refusal {
	u.t.Helper()
	refusal := u.Apply(commandOf(as, q))[0].GetRefusal()
	require.NoError(u.t, u.State.Check())
	return refusal
}

func (u *uploading) must(as *musterv1.Caller, q proto.Message) {
	u.t.Helper()
	require.Nil(u.t, u.try(as, q))
}

func archiveOf(name string, size uint64) *musterv1.KeepArchive {
	return &musterv1.KeepArchive{Archive: &musterv1.Archive{Hash: hashOf(name), Bytes: size, UnpackedBytes: size}}
}

func (u *uploading) world(name, archive string) *musterv1.UpsertWorldRequest {
	return &musterv1.UpsertWorldRequest{Meta: u.meta(), Spec: &musterv1.WorldSpec{
		World: name, Shape: &musterv1.Shape{Dims: []uint32{1}}, Exec: &musterv1.Exec{Program: "p"}, Upload: &musterv1.Upload{Hash: hashOf(archive)},
	}}
}

func (u *uploading) stop(name string) {
	u.must(root, &musterv1.StopRequest{Meta: u.meta(), Worlds: []string{name}})
}

func (u *uploading) forget(name string) {
	u.stop(name)
	u.must(root, &musterv1.DeleteWorldRequest{Meta: u.meta(), World: name})
}

// after lets time pass, and returns those of some archives that are left.
func (u *uploading) after(d time.Duration, names ...string) (left []string) {
	u.ClockNs += int64(d)
	u.must(nil, &musterv1.Tick{})
	for _, name := range names {
		for _, rec := range u.State.Archives() {
			if bytes.Equal(rec.Archive.Hash, hashOf(name)) {
				left = append(left, name)
			}
		}
	}
	return left
}

func TestArchive_StaysWithItsWorldsAndForADay(t *testing.T) {
	u, all := newUploading(t, nil), []string{"living", "ended", "renewed", "unused"}
	for _, name := range all {
		u.must(u.red, archiveOf(name, 100))
	}
	u.must(u.red, u.world("living", "living"))
	u.must(u.red, u.world("ended", "ended"))
	u.stop("ended")
	require.Equal(t, all, u.after(23*time.Hour, all...))
	u.must(u.red, archiveOf("renewed", 100))
	require.Equal(t, all[:3], u.after(2*time.Hour, all...))
	require.Equal(t, "spec.upload", u.try(u.red, u.world("late", "unused")).GetField())
	require.Equal(t, all[:2], u.after(100*time.Hour, all...))

	u.must(root, &musterv1.DeleteWorldRequest{Meta: u.meta(), World: "ended"})
	require.Equal(t, all[:2], u.after(23*time.Hour, all...))
	require.Equal(t, all[:1], u.after(2*time.Hour, all...))
}

func TestArchive_AHashGivesNoRight(t *testing.T) {
	u := newUploading(t, nil)
	u.must(u.red, archiveOf("code", 100))
	u.must(u.red, u.world("w", "code"))
	for _, other := range []*musterv1.Caller{u.mate, u.blue, root} {
		require.Equal(t, musterv1.Reason_REASON_NOT_FOUND, u.try(other, u.world("copy", "code")).GetReason(), other.Name)
	}
	u.must(u.mate, archiveOf("code", 100))
	u.must(u.mate, u.world("copy", "code"))
	require.Len(t, u.State.Archives(), 1, "a team pays once")

	u.must(u.red, archiveOf("newer", 100))
	require.Equal(t, "spec.upload", u.try(u.red, u.world("w", "newer")).GetField(), "the world exists with another one")

	u.stop("w")
	u.must(root, &musterv1.UpsertWorldRequest{Meta: u.meta(), Again: true, Spec: &musterv1.WorldSpec{World: "w"}})
	require.Equal(t, hashOf("code"), u.State.ArchiveOf(u.State.Record(fsm.AllRights(), "w", 0)).GetHash())

	u.must(root, &musterv1.RevokeRequest{Meta: u.meta(), Name: "mate"})
	u.must(u.red, &musterv1.InviteRequest{
		Meta: u.meta(), Name: "mate", TokenHash: hashOf("successor"), Grant: &musterv1.Grant{Role: musterv1.Grant_ROLE_OPERATOR},
	})
	successor := u.State.Identify(hashOf("successor"))
	require.Equal(t, musterv1.Reason_REASON_NOT_FOUND, u.try(successor, u.world("stolen", "code")).GetReason(), "nor does a name")

	u.must(u.blue, &musterv1.JoinRequest{World: "joined", Key: "k", Nonce: hashOf("k")[:16]})
	u.must(root, archiveOf("own", 100))
	require.Contains(t, u.try(root, u.world("joined", "own")).GetMessage(), "belongs to team blue")
}

func TestArchive_Space(t *testing.T) {
	settings := fsm.DefaultSettings()
	settings.UploadLimitBytes, settings.UploadSpaceBytes = 40<<10, 100<<10
	u := newUploading(t, settings)
	require.Contains(t, u.try(u.red, archiveOf("large", 40<<10+1)).GetMessage(), "the files have 40.1 KiB, and the limit is 40.0 KiB")
	for _, name := range []string{"shared", "old", "newer", "unused"} {
		u.must(u.red, archiveOf(name, 12<<10))
	}
	require.Contains(t, u.try(u.red, archiveOf("more", 12<<10)).GetMessage(), "your team has 48.0 KiB in 4 uploads")

	u.must(u.red, u.world("stays", "shared"))
	for _, name := range []string{"shared", "old", "newer"} {
		u.must(u.red, u.world(name, name))
		u.after(time.Second)
		u.forget(name)
	}
	require.NotNil(t, u.try(u.red, archiveOf("more", 40<<10)))
	require.Len(t, u.State.Archives(), 4, "a refusal displaces nothing")
	u.must(u.red, archiveOf("more", 12<<10))
	require.Equal(t, []string{"shared", "newer", "unused"}, u.after(0, "shared", "old", "newer", "unused"))

	u.must(u.blue, archiveOf("blue", 20<<10))
	u.must(root, archiveOf("root", 32<<10))
	require.Contains(t, u.try(root, archiveOf("last", 1)).GetMessage(), "uploads take 100.0 KiB of 100.0 KiB")
}

func TestArchive_AFileMustHaveTheRecord(t *testing.T) {
	u := newUploading(t, nil)
	u.must(u.red, archiveOf("code", 100))
	u.must(u.red, u.world("w", "code"))
	file, err := fsmtest.Encode(u.State)
	require.NoError(t, err)
	read, err := fsm.Decode(bytes.NewReader(file))
	require.NoError(t, err)
	require.True(t, proto.Equal(u.State.Archives()[0], read.Archives()[0]))

	records, _, _ := fsmtest.Records(file)
	_, err = fsm.Decode(bytes.NewReader(fsmtest.File(records[:len(records)-1])))
	require.ErrorContains(t, err, "world w")
}
